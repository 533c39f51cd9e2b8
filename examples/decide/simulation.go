package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// This file simulates the camera, the detector and the link. A real program needs none of it.

const (
	defaultSeconds  = 30
	framesPerSecond = 20
	frameBytes      = 10_000
	gatewayTime     = 100 * time.Millisecond
	serverTime      = 10 * time.Millisecond
	requestTimeout  = 5 * time.Second
)

var phases = []struct {
	name      string
	roundTrip time.Duration
}{
	{"the link is fast", 30 * time.Millisecond},
	{"the link is slow", 300 * time.Millisecond},
	{"it has recovered", 30 * time.Millisecond},
}

// runTime returns the time that a frame needs. Its first byte is its difficulty in percent.
func runTime(frame []byte, usual time.Duration) time.Duration {
	return usual * time.Duration(frame[0]) / 100
}

// detect stands in for a neural network. It only waits, so that the example behaves in the same way on every machine.
func detect(frame []byte, usual time.Duration) { time.Sleep(runTime(frame, usual)) }

// A link delays HTTP requests.
type link struct {
	transport http.RoundTripper
	roundTrip atomic.Int64
}

func (l *link) setRoundTrip(d time.Duration) { l.roundTrip.Store(int64(d)) }

// RoundTrip implements http.RoundTripper.
func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	time.Sleep(time.Duration(l.roundTrip.Load()))
	return l.transport.RoundTrip(r)
}

// A tally sums up the frames of one phase.
type tally struct {
	mu           sync.Mutex
	local        int
	took, oracle time.Duration
	err          error
}

func (t *tally) add(isLocal bool, took, oracle time.Duration, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isLocal {
		t.local++
	}
	t.took += took
	t.oracle += oracle
	t.err = errors.Join(t.err, err)
}

// play runs the gateway through the phases, and returns its mean latency divided by the oracle's.
func (g *gateway) play(ctx context.Context, seconds int, setRoundTrip func(time.Duration), out io.Writer) (float64, error) {
	var took, oracle time.Duration
	frames := seconds * framesPerSecond
	for _, phase := range phases {
		setRoundTrip(phase.roundTrip)
		t := g.film(ctx, frames, phase.roundTrip)
		if err := errors.Join(ctx.Err(), t.err); err != nil {
			return 0, err
		}
		fmt.Fprintf(out, "%s: %4d offloaded %4d local  mean %3d ms  oracle %3d ms\n",
			phase.name, frames-t.local, t.local, int(t.took.Milliseconds())/frames, int(t.oracle.Milliseconds())/frames)
		took += t.took
		oracle += t.oracle
	}
	ratio := float64(took) / float64(oracle)
	fmt.Fprintf(out, "the mean latency is %.3f times the oracle's\n", ratio)
	return ratio, nil
}

// film processes frames at the camera's rate. Only the oracle is told the round trip.
func (g *gateway) film(ctx context.Context, frames int, roundTrip time.Duration) *tally {
	t, random := new(tally), rand.New(rand.NewPCG(1, 1))
	var pending sync.WaitGroup
	for k := 0; k < frames && ctx.Err() == nil; k++ {
		frame := make([]byte, frameBytes)
		frame[0] = byte(75 + random.IntN(51))
		oracle := min(runTime(frame, gatewayTime), roundTrip+runTime(frame, serverTime))
		pending.Go(func() {
			began := time.Now()
			isLocal, err := g.process(ctx, frame)
			t.add(isLocal, time.Since(began), oracle, err)
		})
		time.Sleep(time.Second / framesPerSecond)
	}
	pending.Wait()
	return t
}
