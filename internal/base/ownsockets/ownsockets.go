// Package ownsockets remembers the TCP sockets with which this process has dialled other nodes.
//
// Linux does not say whose socket it has destroyed. A short connection of a node would therefore count as a request of
// the commands that run beside it, which could then no longer restart (internal/carry/connections).
package ownsockets

import (
	"slices"
	"sync"
)

// recent has the cookies of the latest sockets. An older socket has been open for long enough to be attributed by its
// descriptor, or its end has long been announced.
var recent struct {
	sync.Mutex
	cookies [1024]uint64
	next    int
}

// Add records the cookie of a socket, which must not be 0.
func Add(cookie uint64) {
	recent.Lock()
	defer recent.Unlock()
	recent.cookies[recent.next] = cookie
	recent.next = (recent.next + 1) % len(recent.cookies)
}

// Has reports whether a cookie belongs to a socket that was recently recorded.
func Has(cookie uint64) bool {
	recent.Lock()
	defer recent.Unlock()
	return cookie != 0 && slices.Contains(recent.cookies[:], cookie)
}
