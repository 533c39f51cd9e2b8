package control

import (
	"os"
	"syscall"
)

// restrictToOwner does nothing: the directory's access list protects the socket.
func restrictToOwner(_, _ string, _ syscall.RawConn) error { return nil }

// ownerOf reports no owner, because Windows has no numeric user IDs.
func ownerOf(os.FileInfo) (uid int, ok bool) { return 0, false }
