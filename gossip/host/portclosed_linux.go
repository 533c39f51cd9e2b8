package host

import (
	"context"
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/base/ownsockets"
)

// isPortClosed reports whether the machine at a TCP address answers that nothing listens there. A firewall's ICMP
// message also makes connect fail with ECONNREFUSED, so isPortClosed additionally checks that a TCP segment has
// arrived.
func isPortClosed(ctx context.Context, at string) bool {
	twin := -1 // a duplicate of the socket's descriptor, which outlives a failed dial
	d := net.Dialer{Control: func(network, address string, c syscall.RawConn) error {
		if err := ownsockets.Control(network, address, c); err != nil {
			return err
		}
		return c.Control(func(fd uintptr) {
			if twin < 0 {
				twin, _ = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0)
			}
		})
	}}
	c, err := d.DialContext(ctx, "tcp", at)
	if twin >= 0 {
		defer unix.Close(twin)
	}
	if err == nil {
		c.Close()
		return false
	}
	info, bad := unix.GetsockoptTCPInfo(twin, unix.IPPROTO_TCP, unix.TCP_INFO)
	return errors.Is(err, syscall.ECONNREFUSED) && bad == nil && info.Segs_in > 0
}
