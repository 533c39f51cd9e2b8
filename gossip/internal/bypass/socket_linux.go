package bypass

import (
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxUnsent limits the bytes that wait in the kernel without having been sent. A Write then returns at about the
	// time when its data leaves, which the timeouts and speed estimates of the callers assume.
	maxUnsent = 128 << 10
	// longLinkSendBuffer holds the data in flight on a link of several Gbit/s with a round trip of 100 ms. Linux's own
	// limit is 4 MiB. Memory is used only for data in flight.
	longLinkSendBuffer = 32 << 20

	// A connection is stalled after stalledRetries retransmissions in a row, and stalledSilence without any
	// acknowledgement. A reader that merely takes no data still acknowledges probes, so it is never stalled.
	stalledRetries = 4
	stalledSilence = 15 * time.Second
)

// tuneSender selects BBR, and sizes the send buffer. The kernel may lack BBR or reserve it for root, and only root may
// exceed its limit on buffers. The connection works without either.
func tuneSender(conn TCP, isLongLink bool) {
	control(conn, func(fd int) {
		_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
		err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
		if err == nil && isLongLink {
			_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, longLinkSendBuffer)
		}
	})
}

// isStalled reports whether the peer has stopped acknowledging what this end sends.
func isStalled(conn TCP) (isStalled bool) {
	control(conn, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			silence := time.Duration(info.Last_ack_recv) * time.Millisecond
			isStalled = max(info.Retransmits, info.Probes) >= stalledRetries && silence >= stalledSilence
		}
	})
	return isStalled
}

// control calls f with the descriptor of conn, unless conn is closed.
func control(conn TCP, f func(fd int)) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
