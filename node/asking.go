package node

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

// slowAnswer is after how long without an answer a node looks whether the asked member's process has ended: that is known
// seconds before the cluster takes the member for failed.
const slowAnswer = 300 * time.Millisecond

// asking returns a context for a question to a member. It ends as soon as no answer can come, because the member has left
// or failed: its cause says so. The caller calls end.
func (n *Node) asking(ctx context.Context, id core.PeerID) (asked context.Context, end func()) {
	asked, cancel := context.WithCancelCause(ctx)
	changes := n.network.cluster.Watch(asked)
	if err := n.gone(id); err != nil {
		cancel(err)
		return asked, func() {}
	}
	go func() {
		look := time.NewTimer(slowAnswer)
		defer look.Stop()
		for {
			select {
			case <-look.C:
				if (peerStreams{n.network.wire}).Down(asked, id) {
					cancel(n.noAnswer(id, "it has shut down"))
				}
			case _, more := <-changes:
				if !more {
					return
				}
				if err := n.gone(id); err != nil {
					cancel(err)
				}
			}
		}
	}()
	return asked, func() { cancel(nil) }
}

// gone returns the error of a question to a member that has left or failed; nil: it may answer.
func (n *Node) gone(id core.PeerID) error {
	p, err := peer.Decode(string(id))
	if err != nil {
		return nil
	}
	switch m, known := n.network.cluster.Member(p); {
	case !known || m.State.Present():
		return nil
	case m.State == gossipcore.Left:
		return n.noAnswer(id, "it has left the cluster")
	}
	return n.noAnswer(id, "it is marked as failed")
}

// noAnswer is the error of a question that a member does not answer.
func (n *Node) noAnswer(id core.PeerID, why string) error {
	return &control.Error{
		Status: http.StatusBadGateway, Message: n.nameOf(string(id)) + " does not answer: " + why, Reason: control.ReasonUnreachable,
		Hint: "its submitted jobs resume when it restarts; if a job has replicas, \"filch take JOB\" resumes it on this node",
	}
}

// unanswered returns the error of a question to a member, in words for people. asked is its context.
func (n *Node) unanswered(asked context.Context, id core.PeerID, err error) error {
	if refusal := new(control.Error); errors.As(context.Cause(asked), &refusal) || errors.As(err, &refusal) {
		return refusal
	}
	n.log.Debug("a node does not answer", "member", id, "err", err)
	if errors.Is(err, context.DeadlineExceeded) {
		return n.noAnswer(id, "it may be busy or unreachable")
	}
	return n.noAnswer(id, "the connection failed or was lost")
}

// A memberWay carries requests to a member.
type memberWay struct {
	*http.Transport
	node *Node
	to   core.PeerID
}

// RoundTrip implements http.RoundTripper.
func (w memberWay) RoundTrip(r *http.Request) (*http.Response, error) {
	asked, end := w.node.asking(r.Context(), w.to)
	resp, err := w.Transport.RoundTrip(r.WithContext(asked))
	if err != nil {
		defer end()
		if r.Context().Err() != nil {
			return nil, err
		}
		if context.Cause(asked) == nil && !errors.As(err, new(*control.Error)) && w.node.isFirstRelease(w.to) { // it refuses the protocol only after the request is sent
			return nil, w.node.noAnswer(w.to, "it runs an older release of filch, which cannot answer requests from other nodes")
		}
		return nil, w.node.unanswered(asked, w.to, err)
	}
	resp.Body = answerBody{resp.Body, end}
	return resp, nil
}

// isFirstRelease reports whether a member is of the release that announced no versions.
func (n *Node) isFirstRelease(id core.PeerID) bool {
	p, _ := peer.Decode(string(id)) // no member has the empty ID
	m, known := n.network.cluster.Member(p)
	return known && m.Record != nil && m.Record.Stealing == (gossipcore.VersionRange{})
}

// An answerBody ends the question when it is closed.
type answerBody struct {
	io.ReadCloser
	end func()
}

// Close implements io.Closer.
func (b answerBody) Close() error { defer b.end(); return b.ReadCloser.Close() }
