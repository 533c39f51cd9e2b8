package peerapi

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// quietCluster is a cluster in which gossip has not noticed any failure.
type quietCluster struct{}

func (quietCluster) Member(peer.ID) (gossip.Member, bool) { return gossip.Member{}, false }

func (quietCluster) Watch(ctx context.Context) <-chan gossip.Change {
	changes := make(chan gossip.Change)
	context.AfterFunc(ctx, func() { close(changes) })
	return changes
}

// runningMembers is a network in which no member's process has exited.
type runningMembers struct{ Streams }

func (runningMembers) Down(context.Context, core.PeerID) bool { return false }

// A restartedMember has some connections left from its previous process. These accept a request and then fail.
type restartedMember struct {
	deadConns     int32
	isUnreachable bool // every dial fails
	diesOnPost    bool // the current process ends before it answers a POST request

	dials    atomic.Int32
	handlers sync.WaitGroup
}

func (m *restartedMember) dial(context.Context, string, string) (net.Conn, error) {
	isDead := m.dials.Add(1) <= m.deadConns
	if m.isUnreachable {
		return nil, errors.New("no route")
	}
	client, server := net.Pipe()
	m.handlers.Go(func() {
		defer server.Close()
		request, err := http.ReadRequest(bufio.NewReader(server))
		if err != nil || isDead {
			return
		}
		if !m.diesOnPost || request.Method != http.MethodPost {
			io.WriteString(server, "HTTP/1.1 204 No Content\r\n\r\n")
		}
	})
	return client, nil
}

func TestOnlyAQueryIsRepeatedAfterItsConnectionFails(t *testing.T) {
	tests := []struct {
		name       string
		method     string
		member     *restartedMember
		wantDials  int32
		wantAnswer bool
	}{
		{"a query", http.MethodGet, &restartedMember{deadConns: 1}, 2, true},
		{"a query after both sides had dialled", http.MethodGet, &restartedMember{deadConns: 2}, 3, true},
		{"a query whose connections keep failing", http.MethodGet, &restartedMember{deadConns: 100}, 3, false},
		{"a query to an unreachable member", http.MethodGet, &restartedMember{isUnreachable: true}, 1, false},
		{"a request with effects after a restart", http.MethodPost, &restartedMember{deadConns: 2}, 4, true},
		{"a request with effects to an unreachable member", http.MethodPost, &restartedMember{isUnreachable: true}, 1, false},
		{"a request that may have had an effect", http.MethodPost, &restartedMember{diesOnPost: true}, 2, false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			defer test.member.handlers.Wait()
			peers := &Peers{Cluster: quietCluster{}, Streams: runningMembers{}, NameOf: strings.Clone, Log: slog.New(slog.DiscardHandler)}
			transport := memberTransport{peers: peers, to: "server", Transport: &http.Transport{DialContext: test.member.dial, DisableKeepAlives: true}}
			request, err := http.NewRequestWithContext(t.Context(), test.method, "http://filch/v1/cordon", nil)
			if err != nil {
				t.Fatal(err)
			}
			response, err := transport.RoundTrip(request)
			if err == nil {
				response.Body.Close()
			} else if refusal := new(control.Error); !errors.As(err, &refusal) || refusal.Reason != control.ReasonUnreachable {
				t.Errorf("the error %q does not say that the member is unreachable", err)
			}
			if dials := test.member.dials.Load(); (err == nil) != test.wantAnswer || dials != test.wantDials {
				t.Errorf("got the error %v after %d dials; want %d dials and an answer: %v", err, dials, test.wantDials, test.wantAnswer)
			}
		})
	}
}
