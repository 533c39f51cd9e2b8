//go:build system

package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/node/nodetest"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

// directTransport calls the server's handler without a socket, which would stop virtual time.
type directTransport struct{}

func (directTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response := httptest.NewRecorder()
	serveFrame(response, r)
	return response.Result(), nil
}

func TestTheGatewayIsCloseToTheOracle(t *testing.T) {
	for name, isLinkShared := range map[string]bool{"only HTTP slows down": false, "gossip slows down too": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, wire := nodetest.Start(t, 2), &link{transport: directTransport{}}
				g := &gateway{nodes.Node(0), &http.Client{Transport: wire}, map[string]string{nodes.Node(1).ID(): "http://localhost"}}
				setRoundTrip := func(d time.Duration) {
					wire.setRoundTrip(d)
					if isLinkShared {
						nodes.Latency(d / 2)
					}
				}
				ratio, err := g.play(t.Context(), defaultSeconds, setRoundTrip, t.Output())
				if err != nil || ratio > 1.1 {
					t.Errorf("the mean latency is %.3f times the oracle's, want at most 1.1; the error is %v", ratio, err)
				}
			})
		})
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	for _, args := range [][]string{{"-seconds", "0"}, {"now"}} {
		if err := run(t.Context(), args, io.Discard, io.Discard); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
