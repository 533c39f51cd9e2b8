package nodetest_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// A nodeLog collects the log of node 0.
type nodeLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *nodeLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *nodeLog) attach(i int, c *node.Config) {
	if i == 0 {
		c.Logger = slog.New(slog.NewTextHandler(l, nil))
	}
}

func (l *nodeLog) wantOnce(t *testing.T, part string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := strings.Count(l.text.String(), part); n != 1 {
		t.Errorf("the log has %q %d times:\n%s", part, n, &l.text)
	}
}

func TestAPeerThatLacksAFunctionIsLoggedOnce(t *testing.T) {
	var log nodeLog
	inCluster(t, 2, func(t *testing.T, c *nodetest.Cluster, n *node.Node) {
		if err := n.Register("only-here", func(context.Context, []byte) ([]byte, error) { return nil, nil }); err != nil {
			t.Fatal(err)
		}
		c.Add()
		time.Sleep(time.Minute)
		log.wantOnce(t, "peer=n2 functions=only-here")
	}, log.attach)
}

func TestAnOversizedArgumentIsExplained(t *testing.T) {
	var log nodeLog
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		for _, s := range g.burst(2, 1, sized(17<<20, g.offloading(detectFaces, 0))) {
			if s.node != "n0" || !strings.Contains(s.placement.Reason, "16 MiB") {
				t.Errorf("the call ran on %q, because %s: %v", s.node, s.placement.Reason, s.err)
			}
		}
	}, log.attach)
	log.wantOnce(t, "run only on this node")
}

func TestRefusalsOfCallsNameGoOptions(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, _ *nodetest.Cluster, n *node.Node) {
		for want, options := range map[string][]node.CallOption{
			"the Avoid option": {node.At("n1"), node.Avoid("n1")},
			"Config.Labels":    {node.Require("camera=yes")},
			"Config.Has":       {node.At("n1"), node.Need("tpu=1")},
		} {
			_, err := obeys.Call(t.Context(), n, 0, options...)
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "--") || strings.Contains(err.Error(), "filch ") {
				t.Errorf("got %v, want advice about %s", err, want)
			}
		}
		job := node.CommandJob{Commands: []node.Command{{Line: "true"}}, Anywhere: true}
		job.On = []string{"n1"}
		if _, err := n.SubmitCommands(t.Context(), job); err == nil || !strings.Contains(err.Error(), "Config.Accept") {
			t.Errorf("got %v, want advice about Config.Accept", err)
		}
		job.Commands, job.Gang, job.Keep = append(job.Commands, job.Commands...), 2, true
		if _, err := n.SubmitCommands(t.Context(), job); err == nil || !strings.Contains(err.Error(), "with CommandJob.Keep") {
			t.Errorf("got %v, want an error about CommandJob.Keep", err)
		}
	})
}

// TestARestartedNodeIsFoundBeforeItHasAName calls a node as soon as it is a member, and with less time than the probe of
// its dead namesake takes.
func TestARestartedNodeIsFoundBeforeItHasAName(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *nodetest.Cluster, n *node.Node) {
		c.Latency(10 * time.Millisecond)
		c.Kill(1)
		var restart sync.WaitGroup
		defer restart.Wait()
		restart.Go(func() { c.Add() })
		for range 10_000 {
			if len(n.Members()) == 3 {
				break
			}
			time.Sleep(time.Millisecond)
		}
		if _, err := obeys.Call(t.Context(), n, 0, node.At("camera"), node.Timeout(1900*time.Millisecond)); err != nil {
			t.Error(err)
		}
	}, func(i int, c *node.Config) {
		if i > 0 {
			c.Name = "camera"
		}
	})
}
