package router

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	deviceName = "links"
	// deviceTable is the routing table that sends every packet to the TUN device.
	deviceTable = 100
	// deviceQueue is the number of packets that may wait for the router while its thread has no CPU.
	deviceQueue = 10_000
)

// Forward makes this network namespace the gateway of the racks, and forwards packets until ctx ends. It needs
// CAP_NET_ADMIN and /dev/net/tun. It waits with ppoll, because Go's timers round up to a whole millisecond.
func (r *Router) Forward(ctx context.Context) error {
	device, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("the router needs /dev/net/tun: %w", err)
	}
	defer unix.Close(device)
	if err := errors.Join(createDevice(device), r.becomeGateway()); err != nil {
		return fmt.Errorf("the router cannot configure its network, for which it needs the capability NET_ADMIN: %w", err)
	}
	begun, buffer := time.Now(), make([]byte, 64<<10)
	for ctx.Err() == nil {
		size, readErr := unix.Read(device, buffer)
		if readErr == nil {
			r.put(time.Since(begun), bytes.Clone(buffer[:size]))
		} else if readErr != unix.EAGAIN {
			return fmt.Errorf("the router cannot read packets: %w", readErr)
		}
		arrived, wait := r.take(time.Since(begun))
		for _, packet := range arrived {
			_, _ = unix.Write(device, packet) // a packet that the kernel refuses is lost, as on any link
		}
		if readErr != nil && len(arrived) == 0 {
			timeout := unix.NsecToTimespec(int64(wait))
			_, _ = unix.Ppoll([]unix.PollFd{{Fd: int32(device), Events: unix.POLLIN}}, &timeout, nil) // the next read reports errors
		}
	}
	return nil
}

// createDevice creates the TUN device for an open /dev/net/tun, and makes it the default route of deviceTable.
func createDevice(fd int) error {
	request, err := unix.NewIfreq(deviceName)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return err
	}
	device, err := net.InterfaceByName(deviceName)
	if err != nil {
		return err
	}
	up := unix.IfInfomsg{Index: int32(device.Index), Flags: unix.IFF_UP, Change: unix.IFF_UP}
	route := unix.RtMsg{Family: unix.AF_INET, Table: deviceTable, Protocol: unix.RTPROT_STATIC, Scope: unix.RT_SCOPE_LINK, Type: unix.RTN_UNICAST}
	return errors.Join(configure(unix.RTM_NEWLINK, up, unix.IFLA_TXQLEN, uint32(deviceQueue)), configure(unix.RTM_NEWROUTE, route, unix.RTA_OIF, uint32(device.Index)))
}

// becomeGateway gives the interface on each rack's network the address of the gateway, and routes the packets that
// arrive on it by deviceTable.
func (r *Router) becomeGateway() error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	for _, rack := range r.racks {
		found := slices.IndexFunc(interfaces, rack.contains)
		if found < 0 {
			return fmt.Errorf("no interface is on the network of rack %s", rack.Name)
		}
		address := unix.IfAddrmsg{Family: unix.AF_INET, Prefixlen: uint8(rack.Gateway.Bits()), Index: uint32(interfaces[found].Index)}
		rule := unix.RtMsg{Family: unix.AF_INET, Table: deviceTable, Type: unix.FR_ACT_TO_TBL} // a rule has the layout of a route
		name := []byte(interfaces[found].Name + "\x00")
		if err := errors.Join(configure(unix.RTM_NEWADDR, address, unix.IFA_LOCAL, rack.Gateway.Addr().As4()), configure(unix.RTM_NEWRULE, rule, unix.FRA_IIFNAME, name)); err != nil {
			return err
		}
	}
	return nil
}

// contains reports whether an interface is on the rack's network.
func (rack Rack) contains(device net.Interface) bool {
	addresses, _ := device.Addrs() // an interface that has vanished is on no network
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.Contains(rack.Gateway.Addr().AsSlice())
	})
}

// configure sends the kernel one rtnetlink request, which consists of a header and one attribute. The image need not
// have the program ip.
func configure(kind uint16, header any, attribute uint16, value any) error {
	attributeSize := unix.SizeofRtAttr + binary.Size(value)
	size := unix.SizeofNlMsghdr + binary.Size(header) + attributeSize
	envelope := unix.NlMsghdr{Len: uint32(size), Type: kind, Flags: unix.NLM_F_REQUEST | unix.NLM_F_ACK | unix.NLM_F_CREATE}
	var message bytes.Buffer
	for _, part := range []any{envelope, header, unix.RtAttr{Len: uint16(attributeSize), Type: attribute}, value} {
		if err := binary.Write(&message, binary.NativeEndian, part); err != nil {
			return err
		}
	}
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	if _, err := unix.Write(socket, message.Bytes()); err != nil {
		return err
	}
	answer := make([]byte, 4096)
	if _, err := unix.Read(socket, answer); err != nil {
		return err
	}
	if code := int32(binary.NativeEndian.Uint32(answer[unix.SizeofNlMsghdr:])); code != 0 {
		return fmt.Errorf("rtnetlink request %d: %w", kind, unix.Errno(-code))
	}
	return nil
}
