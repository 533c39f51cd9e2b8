//go:build system

package node

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

// TestAQuestionThatIsGivenUp: a request with a cancelled context returns an answer or an error.
func TestAQuestionThatIsGivenUp(t *testing.T) {
	t.Parallel()
	n := cluster(t, Config{Workers: 1})[0]
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		if s, err := n.Steals(gone); err == nil && s.Steals == nil {
			t.Error("no answer and no error")
		}
	}
}

// TestACancelledRangeIsForgotten by the state machine, too, once what runs of it has ended.
func TestACancelledRangeIsForgotten(t *testing.T) {
	t.Parallel()
	n := cluster(t, Config{Workers: 2})[0]
	known := func() (jobs int) {
		if err := n.work.driver.Ask(t.Context(), func(c *core.Core) {
			for seq := range uint64(100) {
				if _, ok := c.Terms(core.JobID{Home: core.PeerID(n.ID()), Seq: n.self.incarnation<<32 | seq}); ok {
					jobs++
				}
			}
		}); err != nil {
			t.Error(err)
		}
		return jobs
	}
	in := slices.Repeat([]int{1}, 10)
	for range 10 {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		if _, err := sleepy.MapSlice(ctx, n, in); err == nil {
			t.Error("no error")
		}
		cancel()
		if _, err := sleepy.MapSlice(ctx, n, in); err == nil { // which is over already
			t.Error("no error")
		}
	}
	steady.Until(t, "no job is known any more", func() bool { return known() == 0 }, known)
}

// TestArgumentsAreTheCallersAfterMapSlice, though it was cancelled while a peer was about to get them, or a call had just begun.
func TestArgumentsAreTheCallersAfterMapSlice(t *testing.T) {
	t.Parallel()
	n := cluster(t, Config{Workers: 2})[0]
	in := []int{1, 2, 3, 4}
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		if _, err := sleepy.MapSlice(ctx, n, in); err == nil {
			t.Error("no error")
		}
		cancel()
		for i := range in {
			in[i]++
		}
	}
}

// A slowCodec is of pointers to integers, and takes its time to read one.
type slowCodec struct{ reads, over chan struct{} }

func (c slowCodec) Append(b []byte, v *int) ([]byte, error) {
	c.reads <- struct{}{}
	<-c.over
	return append(b, byte(*v)), nil
}
func (slowCodec) Decode([]byte) (*int, error) { return new(int), nil }

var (
	slowly  = slowCodec{make(chan struct{}), make(chan struct{})}
	pointed = Define("test/pointed", func(ctx context.Context, _ *int) (int, error) {
		<-ctx.Done()
		return 0, ctx.Err()
	}, Codecs[*int, int](slowly, nil))
)

// TestMapSliceEndsWhenItsArgumentsAreNotRead for a peer any more: their caller may change them then.
func TestMapSliceEndsWhenItsArgumentsAreNotRead(t *testing.T) {
	t.Parallel()
	n := cluster(t, Config{Workers: 1})[0]
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		pointed.MapSlice(ctx, n, []*int{new(int), new(int)})
	}()
	id := core.JobID{Home: core.PeerID(n.ID())}
	for name, seq := "", uint64(0); name != pointed.d.wireName; seq++ {
		id.Seq = n.self.incarnation<<32 | seq%10
		name, _, _ = n.work.table.Owns(id)
	}
	go n.work.table.Body(nil, id, 1) // as for a peer that asks
	<-slowly.reads
	cancel()
	select {
	case <-ended:
		t.Error("it has ended")
	case <-time.After(100 * time.Millisecond):
	}
	slowly.over <- struct{}{}
	<-ended
}
