package connections

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A linuxKernel talks to Linux over two sockets of sock_diag(7).
type linuxKernel struct {
	queries, announcements int
	counters               int // the open file with the statistics of TCP
	buf                    []byte
}

// flushTimeout is how long the kernel may take to announce a socket.
const flushTimeout = 10 * time.Second

// flushAddress marks the socket that destroyed closes in order to wait for its announcement.
var flushAddress = [4]byte{127, 102, 105, 108}

// announcementFilter drops the announcements of unconnected sockets and of connections over the loopback interface, which a
// busy machine makes faster than they are read. Offsets count from the header of the netlink message.
var announcementFilter = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 24}, // the local address
	{Code: unix.BPF_JMP | unix.BPF_JEQ, K: binary.BigEndian.Uint32(flushAddress[:]), Jt: 10},
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 16}, // the family
	{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.AF_INET, Jf: 2},
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 40}, // a remote IPv4 address
	{Code: unix.BPF_JMP | unix.BPF_JA, K: 3},
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 40}, // the first word of a remote IPv6 address
	{Code: unix.BPF_JMP | unix.BPF_JEQ, K: 0, Jf: 4},
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 52}, // its last word, as in ::1 or ::ffff:127.0.0.1
	{Code: unix.BPF_JMP | unix.BPF_JGT, K: 1, Jf: 3},
	{Code: unix.BPF_ALU | unix.BPF_RSH, K: 24},
	{Code: unix.BPF_JMP | unix.BPF_JEQ, K: 127, Jt: 1},
	{Code: unix.BPF_RET, K: 1 << 16},
	{Code: unix.BPF_RET, K: 0},
}

func openKernel() (kernel, error) {
	const destroyGroups = 0b1111 // TCP and UDP, over IPv4 and IPv6
	queries, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	k := &linuxKernel{queries: queries, buf: make([]byte, 32<<10)}
	k.announcements, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	var openErr error
	k.counters, openErr = unix.Open("/proc/self/net/snmp", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	filter := unix.SockFprog{Len: uint16(len(announcementFilter)), Filter: &announcementFilter[0]}
	err = errors.Join(err, openErr,
		unix.SetsockoptSockFprog(k.announcements, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter),
		unix.SetsockoptInt(k.announcements, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20),
		unix.Bind(k.announcements, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: destroyGroups}))
	if err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

func (k *linuxKernel) close() {
	unix.Close(k.queries)
	unix.Close(k.announcements)
	unix.Close(k.counters)
}

func (k *linuxKernel) countOpens() (uint64, error) {
	n, err := unix.Pread(k.counters, k.buf, 0)
	if err != nil {
		return 0, err
	}
	var other int64
	var active, passive uint64
	values := string(k.buf[bytes.LastIndex(k.buf[:n], []byte("\nTcp:"))+1 : n])
	_, err = fmt.Sscanf(values, "Tcp: %d %d %d %d %d %d", &other, &other, &other, &other, &active, &passive)
	return active + passive, err
}

func (k *linuxKernel) list(isTCP bool) (all []socket, err error) {
	const requestSize, stateTimeWait = 56, 6 // the size of a struct inet_diag_req_v2
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		request := make([]byte, unix.SizeofNlMsghdr+requestSize)
		binary.NativeEndian.PutUint32(request, uint32(len(request)))
		binary.NativeEndian.PutUint16(request[4:], unix.SOCK_DIAG_BY_FAMILY)
		binary.NativeEndian.PutUint16(request[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
		request[16], request[17] = family, unix.IPPROTO_UDP
		if isTCP {
			request[17] = unix.IPPROTO_TCP
		}
		binary.NativeEndian.PutUint32(request[20:], 0xfff&^(1<<stateTimeWait))
		err := unix.Sendto(k.queries, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
		for isDone := false; err == nil && !isDone; {
			all, isDone, err = k.receive(k.queries, all)
		}
		if err != nil {
			return nil, err
		}
	}
	for i := range all {
		all[i].isTCP = isTCP
	}
	return all, nil
}

// receive appends the sockets of the next datagram to all, without waiting. isDone is true at the end of a list.
func (k *linuxKernel) receive(fd int, all []socket) (_ []socket, isDone bool, err error) {
	n, _, err := unix.Recvfrom(fd, k.buf, unix.MSG_DONTWAIT)
	if err != nil {
		return all, false, err
	}
	messages, err := syscall.ParseNetlinkMessage(k.buf[:n])
	for _, m := range messages {
		if m.Header.Type == unix.NLMSG_DONE && len(m.Data) >= 4 && binary.NativeEndian.Uint32(m.Data) == 0 {
			return all, true, nil
		}
		s, ok := parseSocket(m.Data)
		if !ok || m.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
			return all, true, errors.ErrUnsupported
		}
		all = append(all, s)
	}
	return all, false, err
}

func (k *linuxKernel) destroyed(flush bool) (all []socket, err error) {
	var awaited uint64
	if flush {
		if awaited, err = closeMarkedSocket(); err != nil {
			return nil, err
		}
	}
	for deadline := time.Now().Add(flushTimeout); ; {
		all, _, err = k.receive(k.announcements, all)
		switch {
		case err == nil:
			if len(all) > 0 && all[len(all)-1].cookie == awaited {
				awaited = 0
			}
		case err != unix.EAGAIN:
			return nil, err // ENOBUFS means that announcements were lost
		case awaited == 0:
			return all, nil
		case time.Now().After(deadline):
			return nil, os.ErrDeadlineExceeded
		default:
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(k.announcements), Events: unix.POLLIN}}, 100) // the loop handles errors
		}
	}
}

// closeMarkedSocket creates and closes a socket that passes announcementFilter, and returns its cookie.
func closeMarkedSocket() (uint64, error) {
	syscall.ForkLock.RLock() // a child that waits for its files before it executes would keep the socket open
	defer syscall.ForkLock.RUnlock()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	cookie, err := unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE)
	return cookie, errors.Join(err, unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1), unix.Bind(fd, &unix.SockaddrInet4{Addr: flushAddress}))
}

func (k *linuxKernel) socketsOf(pids []int) (map[uint32]bool, error) {
	inodes := make(map[uint32]bool)
	for _, pid := range pids {
		dir := "/proc/" + strconv.Itoa(pid) + "/fd/"
		entries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrPermission) {
			return nil, err
		}
		for _, e := range entries {
			target, err := os.Readlink(dir + e.Name())
			if errors.Is(err, fs.ErrPermission) {
				return nil, err
			}
			var inode uint32
			if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err == nil {
				inodes[inode] = true
			}
		}
	}
	return inodes, nil
}
