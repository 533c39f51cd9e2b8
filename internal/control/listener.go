package control

import (
	"net"
	"sync"
)

// A limitedListener accepts a limited number of connections at a time. Unlike netutil.LimitListener, it does not hide the
// socket of a connection, over which a node passes open files to a run.
type limitedListener struct {
	net.Listener
	slots     chan struct{} // has an element for each open connection
	closed    chan struct{}
	closeOnce sync.Once
}

func limitListener(l net.Listener, maxOpen int) net.Listener {
	return &limitedListener{Listener: l, slots: make(chan struct{}, maxOpen), closed: make(chan struct{})}
}

func (l *limitedListener) Accept() (net.Conn, error) {
	select {
	case l.slots <- struct{}{}:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.slots
		return nil, err
	}
	return &limitedConn{conn, sync.OnceFunc(func() { <-l.slots })}, nil
}

func (l *limitedListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

type limitedConn struct {
	net.Conn
	release func()
}

func (c *limitedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}

// NetConn returns the underlying connection, which the caller must not close.
func (c *limitedConn) NetConn() net.Conn { return c.Conn }
