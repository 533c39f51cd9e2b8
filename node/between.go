package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

// This file lets members ask each other about jobs: see control.NewMemberGuard.

// apiProtocol carries the control API, a connection of HTTP per stream.
const apiProtocol protocol.ID = "/filch/api/1"

// Way implements control.Backend.
func (a api) Way(member string) (http.RoundTripper, error) {
	n := a.node
	if err := a.up(); err != nil {
		return nil, err
	}
	id, err := n.peerCalled(member)
	if err != nil {
		return nil, &control.Error{Status: http.StatusNotFound, Message: err.Error(), Reason: control.ReasonNotFound}
	}
	if id == core.PeerID(n.self.identity.ID().String()) {
		return nil, nil
	}
	name := n.nameOf(string(id))
	if n.network == nil {
		return nil, &control.Error{Status: http.StatusConflict, Message: "this node runs standalone and cannot contact " + name, Reason: control.ReasonSolo, Hint: "run the command on that machine"}
	}
	return forSubmitter{memberWay{node: n, to: id, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, control.MemberDialTimeout)
			defer cancel()
			s, err := n.openAPI(ctx, string(id))
			if err != nil && strings.Contains(err.Error(), "protocols not supported") {
				return nil, &control.Error{Status: http.StatusConflict, Message: name + " runs an older release of filch, which cannot answer requests from other nodes", Reason: control.ReasonUnreachable, Hint: "run the command on that machine, or upgrade filch there"}
			}
			return s, err
		},
		DisableKeepAlives: true, DisableCompression: true,
	}}}, nil
}

// forSubmitter names this process's user in requests to members: a job that is left with another node runs as that user.
type forSubmitter struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t forSubmitter) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(control.ForSubmitter, command.Submitter())
	return t.RoundTripper.RoundTrip(r)
}

func (n *Node) openAPI(ctx context.Context, id string) (net.Conn, error) {
	p, err := peer.Decode(id)
	if err != nil {
		return nil, err
	}
	s, err := n.network.wire.OpenStream(ctx, p, apiProtocol)
	if err != nil {
		return nil, err
	}
	return memberConn{s}, nil
}

// serveMembers answers other members until ctx is done.
func (n *Node) serveMembers(ctx context.Context) error {
	l := &memberListener{some: make(chan net.Conn), over: make(chan struct{})}
	n.network.wire.HandleStreams(apiProtocol, func(s gossip.Stream) {
		select {
		case l.some <- memberConn{s}:
		case <-l.over:
			s.Reset()
		}
	})
	defer n.network.wire.HandleStreams(apiProtocol, nil)
	return control.NewServer(api{n}, n.log).Serve(ctx, l, control.NewMemberGuard(func() error {
		if n.answersMembers() {
			return nil
		}
		return &control.Error{
			Status: http.StatusForbidden, Message: n.config.Name + " does not accept commands from other nodes, so it cannot hold their jobs", Reason: control.ReasonForbidden,
			Hint: "run the command on that machine, or restart its node with --accept exec",
		}
	}))
}

// answersMembers reports whether other members may ask the node about its jobs.
func (n *Node) answersMembers() bool { return slices.Contains(n.config.Accept, KindExec) }

// A memberConn is a stream as a connection.
type memberConn struct{ gossip.Stream }

// LocalAddr implements net.Conn.
func (memberConn) LocalAddr() net.Addr { return memberAddr("cluster") }

// RemoteAddr implements net.Conn.
func (c memberConn) RemoteAddr() net.Addr { return memberAddr(c.Peer().String()) }

// A memberAddr is the ID of a member.
type memberAddr string

// Network implements net.Addr.
func (memberAddr) Network() string  { return "filch" }
func (a memberAddr) String() string { return string(a) }

// A memberListener gets its connections from the cluster.
type memberListener struct {
	some chan net.Conn
	over chan struct{} // closed by Close, which is called once
}

// Accept implements net.Listener.
func (l *memberListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.some:
		return c, nil
	case <-l.over:
		return nil, fmt.Errorf("this node no longer accepts control API requests from other nodes: %w", io.EOF)
	}
}

// Close implements net.Listener.
func (l *memberListener) Close() error { close(l.over); return nil }

// Addr implements net.Listener.
func (*memberListener) Addr() net.Addr { return memberAddr("cluster") }
