//go:build amd64 || arm64

package files

import (
	"fmt"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file makes the later uses of a file visible if a command creates that file by appending to it.
//
// The overlay never asks about a name that exists only in its upper layer, so a rewrite of such a file would go
// unnoticed. The lookup that precedes the creation is therefore answered with a placeholder: an empty file with the
// owner and the mode that the new file would get. The overlay copies it up, and from then on repeats the lookup whenever
// the name is used. Only the command that creates the file sees the placeholder.
//
// A seccomp filter for all opens was rejected, because it makes them fail with EINTR. inotify cannot tell a truncation
// from a write.

// placeholderDevice is the tree.Entry.Dev of placeholders, which no real device has.
const placeholderDevice = 1<<64 - 1

// existingPlaceholder returns the placeholder that a thread's command has for a missing name, or nil. It notifies the
// Watcher if the thread may rewrite the file.
func (s *Server) existingPlaceholder(c caller, dir *tree.Node, name string) *tree.Entry {
	w := s.watcher.Load()
	if w == nil || !s.mayCreateIn(dir) {
		return nil
	}
	at := path.Join(dir.Path, name)
	placeholder := withRewrites(*w).PlaceholderOf(c.threadID, at)
	if placeholder != nil && s.observeCall(c, at).mayRewrite() {
		withRewrites(*w).Rewrites(c.threadID, at)
	}
	return placeholder
}

// newPlaceholder returns the placeholder for a file that a call creates in dir. It returns nil unless the call is a plain
// append, and would have the same effect on an existing empty file.
func (s *Server) newPlaceholder(c caller, call pathSyscall, dir *tree.Node) *tree.Entry {
	if !call.onlyAppends() || call.flags&unix.O_EXCL != 0 {
		return nil
	}
	umask, uid, gid, err := c.creationDefaults()
	mode := uint32(call.mode) &^ umask
	if err != nil || mode&0o600 != 0o600 {
		return nil
	}
	if !s.owner.All {
		uid, gid = s.owner.UID, s.owner.GID
	} else if dir.Entry.Mode&unix.S_ISGID != 0 {
		gid = dir.Entry.GID
	}
	now := time.Now().UnixNano()
	return &tree.Entry{
		Mode: tree.TypeFile | mode, UID: uid, GID: gid, Nlink: 1, MTime: now, CTime: now,
		Ino: s.numPlaceholders.Add(1), Dev: placeholderDevice,
	}
}

// creationDefaults returns the umask and the effective IDs of the thread.
func (c caller) creationDefaults() (umask, uid, gid uint32, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.threadID))
	scan := func(field, format string, values ...any) {
		if err == nil {
			_, rest, _ := strings.Cut(string(status), "\n"+field+":")
			_, err = fmt.Sscanf(rest, format, values...)
		}
	}
	var realID uint32
	scan("Umask", "%o", &umask)
	scan("Uid", "%d %d", &realID, &uid)
	scan("Gid", "%d %d", &realID, &gid)
	return umask, uid, gid, err
}
