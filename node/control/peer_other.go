//go:build !linux

package control

import (
	"errors"
	"net"
)

// peerOf always fails, so group sockets refuse every connection.
func peerOf(net.Conn) (uid uint32, err error) {
	return 0, errors.New("group sockets are supported only on Linux")
}
