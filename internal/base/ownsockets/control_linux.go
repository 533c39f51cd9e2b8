package ownsockets

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// Control records the socket of a net.Dialer, whose field of the same name it fits.
func Control(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		if cookie, err := unix.GetsockoptUint64(int(fd), unix.SOL_SOCKET, unix.SO_COOKIE); err == nil {
			Add(cookie)
		}
	})
}
