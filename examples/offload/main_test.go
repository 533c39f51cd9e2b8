//go:build system

package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/node/nodetest"
	"github.com/filchsched/filch/testbed/steady"
)

// peerVariable makes the test binary run the example's main function, so that it can be a peer in another process.
const peerVariable = "FILCH_OFFLOAD_PEER"

func TestMain(m *testing.M) {
	if os.Getenv(peerVariable) != "" {
		main()
		return
	}
	goleak.VerifyTestMain(steady.Tests(m))
}

func TestTheGatewayLosesNoFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		n := nodetest.Start(t, 2, nodetest.Workers(3)).Node(0)
		if err := (script{before: 3, hang: 4, after: 7}).play(t.Context(), n, &out); err != nil {
			t.Fatal(err)
		}
		phases := strings.Split(out.String(), "-- ")[1:]
		for k, want := range []string{"20 offloaded", "20 local", "20 offloaded"} {
			lines := strings.Split(strings.TrimSpace(phases[k]), "\n")[1:]
			if !strings.Contains(lines[len(lines)-1], want) || strings.Count(phases[k], " 0 failed") != len(lines) {
				t.Errorf("phase %d has failed frames or does not end with %q:\n%s", k, want, &out)
			}
		}
	})
}

func TestBadArgumentsAreRefused(t *testing.T) {
	for _, args := range [][]string{{"-hang", "-1"}, {"now"}} {
		if err := run(t.Context(), args, io.Discard, io.Discard); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
