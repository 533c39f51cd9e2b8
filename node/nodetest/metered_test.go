package nodetest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// slowOnMetered returns the name of the node that ran it. It takes much longer on n0.
var slowOnMetered = node.Define("slow-on-metered", func(ctx context.Context, _ int) (string, error) {
	name := node.Here(ctx).Name()
	time.Sleep(10 * time.Millisecond)
	if name == "n0" {
		time.Sleep(time.Second)
	}
	return name, nil
})

// A node with Config.Metered that has long been idle runs a call that names it, and offloads its own calls.
func TestAMeteredNodeRunsAndOffloadsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 3, func(i int, config *node.Config) { config.Metered = i == 0 })
		c.Latency(time.Millisecond)
		time.Sleep(3 * time.Minute)
		ranOn, err := slowOnMetered.Call(t.Context(), c.Node(1), 0, node.At(c.Node(0).ID()), node.Timeout(5*time.Second))
		if ranOn != "n0" || err != nil {
			t.Errorf("a call for n0 ran on %q: %v", ranOn, err)
		}
		time.Sleep(3 * time.Minute)
		offloaded := 0
		for k := range 20 {
			ranOn, err := slowOnMetered.Call(t.Context(), c.Node(0), k, node.Offload())
			if err != nil {
				t.Fatal(err)
			}
			if ranOn != "n0" {
				offloaded++
			}
		}
		if offloaded < 10 {
			t.Errorf("only %d of 20 calls were offloaded", offloaded)
		}
	})
}

func TestAClusterOfOnlyMeteredNodesIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log nodeLog
		c := nodetest.Start(t, 1, log.attach, func(_ int, config *node.Config) { config.Metered = true })
		time.Sleep(time.Minute) // the first check finds no problem
		c.Add()
		time.Sleep(time.Minute)
		log.wantOnce(t, "because all running nodes are metered")
	})
}
