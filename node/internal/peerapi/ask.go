package peerapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/internal/base/interop"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/node/internal/gate"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// exitProbeDelay is how long a node waits for an answer before it checks whether the member's process has exited. That
// check detects a dead member seconds before gossip marks it as failed.
const exitProbeDelay = 300 * time.Millisecond

// rejoinTimeout is how long a request waits for a restarted node to find its cluster. It leaves time to dial the member.
const rejoinTimeout = control.MemberDialTimeout / 2

// maxQueryAttempts is how often a request without effects is sent if its connection fails. The QUIC connections to a
// process that was killed appear to work until they are next used, and there are two of them if both sides had dialled.
const maxQueryAttempts = 3

// Ask opens a stream of the given protocol to a member and calls talk with it. It gives up as soon as the member is
// known to be gone. The error is a *control.Error that names the member.
func (p *Peers) Ask(ctx context.Context, to core.PeerID, protocol string, talk func(steal.Stream) error) error {
	p.AwaitRejoin(ctx, rejoinTimeout)
	ctx, end := p.requestContext(ctx, to)
	defer end()
	if err := steal.Ask(ctx, p.Streams, to, protocol, talk); err != nil {
		return p.requestError(ctx, to, err)
	}
	return nil
}

// requestContext returns a context for a request to a member. The context is cancelled as soon as the member is known
// to have left, failed or shut down, with a cause that explains this. The caller must call end.
func (p *Peers) requestContext(ctx context.Context, id core.PeerID) (asked context.Context, end func()) {
	asked, cancel := context.WithCancelCause(ctx)
	changes := p.Cluster.Watch(asked)
	if err := p.checkPresent(id); err != nil {
		cancel(err)
		return asked, func() {}
	}
	go func() {
		look := time.NewTimer(exitProbeDelay)
		defer look.Stop()
		for {
			select {
			case <-look.C:
				if p.Streams.Down(asked, id) {
					cancel(p.NoAnswer(id, "it has shut down"))
				}
			case _, more := <-changes:
				if !more {
					return
				}
				if err := p.checkPresent(id); err != nil {
					cancel(err)
				}
			}
		}
	}()
	return asked, func() { cancel(nil) }
}

// checkPresent returns an error if the member has left or failed, and nil if it may still answer.
func (p *Peers) checkPresent(id core.PeerID) error {
	member, err := peer.Decode(string(id))
	if err != nil {
		return nil
	}
	switch m, known := p.Cluster.Member(member); {
	case !known || m.State.Present():
		return nil
	case m.State == gossipcore.Left:
		return p.NoAnswer(id, "it has left the cluster")
	}
	return p.NoAnswer(id, "it is marked as failed")
}

// NoAnswer returns the error for a request that a member did not answer, with the reason why.
func (p *Peers) NoAnswer(id core.PeerID, why string) error {
	return &control.Error{
		Status: http.StatusBadGateway, Message: p.NameOf(string(id)) + " does not answer: " + why, Cause: why, Reason: control.ReasonUnreachable,
		Hint: "its submitted jobs resume when it restarts; if a job has replicas, \"filch take JOB\" resumes it on this node",
	}
}

// requestError converts the error of a failed request to a *control.Error for the user. asked is the request's context.
func (p *Peers) requestError(asked context.Context, id core.PeerID, err error) error {
	if refusal := new(control.Error); errors.As(context.Cause(asked), &refusal) || errors.As(err, &refusal) {
		return refusal
	}
	if errors.Is(err, gate.ErrSelfRestricted) {
		why := "this node is restricted, so it cannot send requests to " + p.NameOf(string(id))
		return &control.Error{Status: http.StatusForbidden, Message: why, Reason: control.ReasonForbidden, Hint: `run the command on a node that "filch trust" lists`}
	}
	p.Log.Debug("a node does not answer", "member", id, "err", err)
	if errors.Is(err, context.DeadlineExceeded) {
		return p.NoAnswer(id, "it may be busy or unreachable")
	}
	return p.NoAnswer(id, "the connection failed or was lost")
}

// A memberTransport sends HTTP requests to one member, and aborts them when the member is gone.
type memberTransport struct {
	*http.Transport
	peers *Peers
	to    core.PeerID
}

// RoundTrip implements http.RoundTripper. A request with effects is sent only once, because a process may act on it
// before it ends.
func (w memberTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet && (r.Body == nil || r.Body == http.NoBody) {
		return w.query(r)
	}
	err := w.checkRequest(r)
	if err == nil {
		err = w.dropDeadConnections(r.Context())
	}
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	resp, _, err := w.send(r)
	return resp, err
}

// query sends a request without effects, and repeats it if its connection fails.
func (w memberTransport) query(r *http.Request) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		resp, isConnLost, err := w.send(r)
		if !isConnLost || attempt == maxQueryAttempts {
			return resp, err
		}
	}
}

// dropDeadConnections uses up the connections to an earlier process of the member, which would lose the next request. It
// sends "OPTIONS *", which net/http answers without a handler.
func (w memberTransport) dropDeadConnections(ctx context.Context) error {
	ping := &http.Request{Method: http.MethodOptions, URL: &url.URL{Scheme: "http", Host: "filch", Path: "*"}, Header: make(http.Header)}
	resp, err := w.query(ping.WithContext(ctx))
	if err != nil {
		return err
	}
	resp.Body.Close()
	return nil
}

// send makes one attempt at a request. isConnLost reports that the request was given a connection, which then failed
// although the member is not known to be gone.
func (w memberTransport) send(r *http.Request) (resp *http.Response, isConnLost bool, err error) {
	asked, end := w.peers.requestContext(r.Context(), w.to)
	var hadConn atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hadConn.Store(true) }}
	resp, err = w.Transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(asked, trace)))
	if err != nil {
		defer end()
		if r.Context().Err() != nil {
			return nil, false, err
		}
		return nil, hadConn.Load() && asked.Err() == nil, w.peers.requestError(asked, w.to, err)
	}
	resp.Body = cancelOnCloseBody{resp.Body, end}
	return resp, false, nil
}

// IsRestricted reports whether the member is restricted. Package control asks before it relies on an answer.
func (w memberTransport) IsRestricted() bool {
	id, _ := peer.Decode(string(w.to)) // no list has the ID of an error
	return w.peers.Network.Restricts(id)
}

// checkRequest returns an error for a job of which the member must not be the home node.
func (w memberTransport) checkRequest(r *http.Request) error {
	if !control.IsSubmission(r) {
		return nil
	}
	name := w.peers.NameOf(string(w.to))
	if w.IsRestricted() {
		why := name + " is restricted, so it cannot be a job's home node"
		return &control.Error{Status: http.StatusForbidden, Message: why, Reason: control.ReasonForbidden, Hint: `choose a node that "filch trust" lists`}
	}
	return refusal(w.peers.relationTo(string(w.to)).HomeErr(name))
}

// checkSubmitter implements control.Guard.CheckSubmitter. The error is meant for the user of the other member.
func (p *Peers) checkSubmitter(member string) error {
	relation := interop.Newer // of this node to the member
	switch p.relationTo(member) {
	case interop.Same, interop.Unknown:
		return nil
	case interop.Newer:
		relation = interop.Older
	}
	return refusal(relation.HomeErr(p.NameOf(p.Network.ID().String())))
}

func (p *Peers) relationTo(member string) interop.Relation {
	id, _ := peer.Decode(member) // on error the ID is empty, and matches no member
	m, _ := p.Cluster.Member(id)
	return gate.RelationTo(m.Record)
}

// refusal converts err, which may be nil, to an error of the control API that waiting does not resolve.
func refusal(err error) error {
	if err == nil {
		return nil
	}
	return &control.Error{Status: http.StatusConflict, Message: err.Error(), Reason: control.ReasonRefused}
}

// A cancelOnCloseBody is a response body that cancels the request's context when it is closed.
type cancelOnCloseBody struct {
	io.ReadCloser
	cancel func()
}

// Close implements io.Closer.
func (b cancelOnCloseBody) Close() error { defer b.cancel(); return b.ReadCloser.Close() }
