package local_test

import (
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// TestNoWorkIsFetchedAboveACeiling: it could not start here, and waits for cores elsewhere.
func TestNoWorkIsFetchedAboveACeiling(t *testing.T) {
	for _, c := range []struct {
		shares []string
		want   int
	}{
		{[]string{"peers=1,max=cpu:1"}, 1},
		{[]string{"peers=1,max=cpu:1", "a=1,max=cpu:2"}, 3},     // they might be for a
		{[]string{"peers=1,max=cpu:1", "a=1", "b=1", "c=1"}, 4}, // or for others without a ceiling
	} {
		var shares []task.Share
		for _, text := range c.shares {
			s, err := task.ParseShare(text)
			if err != nil {
				t.Fatal(err)
			}
			shares = append(shares, s)
		}
		b := NewBench(t, Config{Cores: 4, Shares: shares})
		b.Submit("peer", 20, Terms{Name: "job", Kind: task.KindProc, Estimate: time.Minute})
		b.Pass(20 * time.Second)
		if got := int(b.Nodes["node"].Held()); got != c.want {
			t.Errorf("%v: %d are here, want %d", c.shares, got, c.want)
		}
	}
}
