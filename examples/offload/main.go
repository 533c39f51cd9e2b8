// Command offload is a gateway that receives 20 camera frames a second. It needs 100 ms to process a frame itself, and a
// peer needs 40 ms. The gateway calls its detector with node.Offload, and prints a line for each second.
//
//	go run ./examples/offload
//
// After a while the peer's detector hangs, and later it recovers. The gateway is not told about either event, and it
// loses no frame.
//
// By default the gateway and the peer are two nodes in this process. To use a peer that you can kill or unplug, run the
// example with -nodes 1 -serve -listen HOST:PORT on one machine, and with -nodes 1 -join STRING on another.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/examples/cluster"
	"github.com/filchsched/filch/node"
)

const (
	framesPerSecond = 20
	gatewayTime     = 100 * time.Millisecond
	peerTime        = 40 * time.Millisecond
)

// A Frame is a picture from the camera, with two fields that control the simulation.
type Frame struct {
	Pixels    []byte
	Gateway   string // ID of the slow node
	PeersHang bool
}

// detect stands in for a neural network that counts the objects in a frame. It only waits, so that the example behaves
// in the same way on every machine.
var detect = node.Define("offload-detect", func(ctx context.Context, f Frame) (objects int, err error) {
	var done <-chan time.Time
	switch {
	case node.Here(ctx).ID() == f.Gateway:
		done = time.After(gatewayTime)
	case !f.PeersHang:
		done = time.After(peerTime)
	}
	select {
	case <-done:
		return len(f.Pixels) % 7, nil
	case <-ctx.Done(): // another node was faster
		return 0, context.Cause(ctx)
	}
}, node.Version(1))

// A result is the outcome of one frame.
type result struct {
	err       error
	took      time.Duration
	placement node.Placement
}

// process runs the detector on the node that is expected to finish first, and elsewhere if that node is late.
func process(ctx context.Context, n *node.Node, f Frame) (r result) {
	began := time.Now()
	_, r.err = detect.Call(ctx, n, f, node.Offload(), node.OnPlacement(func(p node.Placement) { r.placement = p }))
	r.took = time.Since(began)
	return r
}

func main() { cluster.Main("offload", run) }

// A script is the length of each phase of the example, in seconds.
type script struct{ before, hang, after int }

func run(ctx context.Context, args []string, out, log io.Writer) error {
	set := flag.NewFlagSet("offload", flag.ContinueOnError)
	set.SetOutput(log)
	c := cluster.Flags{}
	c.Register(set)
	set.Lookup("nodes").DefValue, c.Nodes = "2", 2
	set.Lookup("workers").DefValue, c.Workers = "3", 3
	var s script
	set.IntVar(&s.before, "before", 3, "`SECONDS` before the peer hangs")
	set.IntVar(&s.hang, "hang", 4, "`SECONDS` for which the peer hangs")
	set.IntVar(&s.after, "after", 10, "`SECONDS` after the peer has recovered")
	if err := set.Parse(args); err != nil {
		return err
	}
	switch {
	case set.NArg() > 0:
		return fmt.Errorf("%q is not a flag", set.Arg(0))
	case min(s.before, s.hang, s.after) < 0:
		return errors.New("-before, -hang and -after must not be negative")
	}
	nodes, err := cluster.Start(ctx, c, log)
	if err != nil {
		return err
	}
	defer nodes.Close()
	if c.Serve {
		return nodes.Serve(ctx)
	}
	return s.play(ctx, nodes.First(), out)
}

// play runs the gateway on n through the phases of the script.
func (s script) play(ctx context.Context, n *node.Node, out io.Writer) error {
	for _, phase := range []struct {
		name    string
		seconds int
		hang    bool
	}{{"the peer is healthy", s.before, false}, {"the peer hangs", s.hang, true}, {"the peer has recovered", s.after, false}} {
		if phase.seconds > 0 {
			fmt.Fprintln(out, "--", phase.name)
		}
		f := Frame{Pixels: make([]byte, 160*120), Gateway: n.ID(), PeersHang: phase.hang}
		for range phase.seconds {
			results := film(framesPerSecond, func() result { return process(ctx, n, f) })
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			fmt.Fprintln(out, summarize(results))
		}
	}
	return nil
}

// film calls process at the camera's rate, without waiting for earlier frames, and returns all results.
func film(frames int, process func() result) []result {
	results := make([]result, frames)
	camera := time.NewTicker(time.Second / framesPerSecond)
	defer camera.Stop()
	var wg sync.WaitGroup
	for k := range results {
		<-camera.C
		wg.Go(func() { results[k] = process() })
	}
	wg.Wait()
	return results
}

// A summary describes the results of consecutive frames.
type summary struct {
	offloaded, local, failed, duplicated int
	median, slowest                      time.Duration
}

func summarize(results []result) (s summary) {
	var times []time.Duration
	for _, r := range results {
		switch {
		case r.err != nil:
			s.failed++
		case r.placement.Local:
			s.local++
		default:
			s.offloaded++
		}
		if r.placement.Duplicates > 0 {
			s.duplicated++
		}
		times = append(times, r.took)
	}
	slices.Sort(times)
	s.median, s.slowest = times[len(times)/2], times[len(times)-1]
	return s
}

// String formats the summary as one line.
func (s summary) String() string {
	return fmt.Sprintf("%2d offloaded  %2d local  %d failed  %d duplicated  median %3d ms  slowest %3d ms",
		s.offloaded, s.local, s.failed, s.duplicated, s.median.Milliseconds(), s.slowest.Milliseconds())
}
