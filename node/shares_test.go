//go:build system

package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// blockingCluster starts nodes with two workers each and a function "block" that returns only when it is cancelled.
func blockingCluster(t *testing.T, size int) []*Node {
	t.Helper()
	block := func(ctx context.Context, _ []byte) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	config := Config{Workers: 2, Functions: map[string]Function{"block": block}}
	return cluster(t, slices.Repeat([]Config{config}, size)...)
}

// submitBlocking submits 20 calls of "block". The job is cancelled when the test ends.
func submitBlocking(t *testing.T, n *Node, demands Common) *Job {
	t.Helper()
	j, err := n.SubmitCalls(t.Context(), CallJob{Common: demands, Function: "block", Args: make([][]byte, 20)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := j.Cancel(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return j
}

// awaitShare waits until the node's list of jobs reports a share for j that satisfies ok, and returns that entry.
func awaitShare(t *testing.T, n *Node, j *Job, ok func(control.Share) bool) (v control.Job) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("the last share of %v was %#v", j.ID, v.Share)
		}
	}()
	steady.Until(t, "the job has the expected share", func() bool {
		all, err := n.api.Jobs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		v = all[slices.IndexFunc(all, func(v control.Job) bool { return v.ID == j.ID.String() })]
		return v.Share != nil && ok(*v.Share)
	}, func() string { return fmt.Sprintf("%+v", v.Share) })
	return v
}

func shareIs(want control.Share) func(control.Share) bool {
	return func(got control.Share) bool { return got == want }
}

func TestAJobShowsItsShareAndTheJobAheadOfIt(t *testing.T) {
	t.Parallel()
	began := make(chan struct{}, 40)
	n := cluster(t, Config{Workers: 2, Functions: map[string]Function{"block": func(ctx context.Context, _ []byte) ([]byte, error) {
		began <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}}})[0]
	first := submitBlocking(t, n, Common{Title: "first"})
	// A worker that has not woken up yet counts as unused, and the scheduler may give the engine a further task for it.
	// That must not be a task of the second job.
	<-began
	<-began
	awaitShare(t, n, first, shareIs(control.Share{Cores: 2, FairCores: 2}))

	second := submitBlocking(t, n, Common{Title: "second"})
	behind := "job first (" + n.api.FormatReasons(first.ID.String()) + ")"
	want := control.Share{FairCores: 1, Behind: behind, BehindJob: first.ID.String()}
	v := awaitShare(t, n, second, shareIs(want))
	if !strings.HasPrefix(v.Waits, "behind "+behind+"; cores: ") || !strings.Contains(v.Waits, " of 2 on ") {
		t.Errorf("the second job waits for %q", v.Waits)
	}
	awaitShare(t, n, first, shareIs(control.Share{Cores: 2, FairCores: 1}))

	e, err := n.Explain(t.Context(), second.ID.String()+"/19")
	if err != nil || e.Share == nil || *e.Share != want || !slices.Contains(e.Story, "waiting: behind "+behind) {
		t.Errorf("the explanation has the share %#v and the story %q; error: %v", e.Share, e.Story, err)
	}
}

func TestAJobNamesTheHomeNodeAheadOfIt(t *testing.T) {
	t.Parallel()
	nodes := blockingCluster(t, 2)
	first := submitBlocking(t, nodes[0], Common{})
	awaitShare(t, nodes[0], first, func(s control.Share) bool { return s.Cores >= 4 })

	second := submitBlocking(t, nodes[1], Common{})
	// The estimate counts only the node's own two cores until the other node's record has arrived.
	v := awaitShare(t, nodes[1], second, func(s control.Share) bool { return s.Behind != "" && s.FairCores == 2 })
	if s := v.Share; s.Behind != "the jobs of n0" || s.BehindNodeID != string(first.ID.Home) {
		t.Errorf("the second job has the share %#v", s)
	}
	if why := cmp.Or(v.Waits, v.NextWaits); !strings.HasPrefix(why, "behind the jobs of n0; ") {
		t.Errorf("the second job waits for %q", why)
	}
}

// TestAFairShareCountsOnlyNodesThatMayRunTheJob checks that a job that holds every core it may use does not appear to
// be short of its share.
func TestAFairShareCountsOnlyNodesThatMayRunTheJob(t *testing.T) {
	t.Parallel()
	n := blockingCluster(t, 2)[0]
	j := submitBlocking(t, n, Common{Where: control.Where{On: []string{"n0"}}})
	awaitShare(t, n, j, shareIs(control.Share{Cores: 2, FairCores: 2}))
}
