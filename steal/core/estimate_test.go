package core_test

import (
	"math"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestEstimatesAreBounded: a peer may report anything about how long its tasks take, how many cores they need, and how
// long others' took; a bag may be of any size. Nodes that use these figures go on.
func TestEstimatesAreBounded(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 4})
	w.Members()
	w.Pass(5 * time.Second)
	for range 8 {
		w.Submit("home", 1, Terms{Name: "long", Estimate: 1 << 62})
		w.Submit("home", 1, Terms{Name: "wide", Estimate: 1 << 62, Needs: task.Resources{Cores: task.Count(math.MaxInt32)}})
	}
	for range 40 {
		w.Pass(time.Second)
		w.Done("thief", 1<<62)
	}
	if n := len(w.Nodes["home"].Jobs()); n != 16 {
		t.Fatalf("%d jobs", n)
	}
	for _, j := range w.Nodes["home"].Jobs() {
		if !j.IsDone() {
			t.Errorf("%v is not done", j.ID)
		}
	}
}

// TestABagOfAnySizeIsSurplus: a sum that overflows would mean that there is nothing to steal.
func TestABagOfAnySizeIsSurplus(t *testing.T) {
	for _, each := range []time.Duration{time.Nanosecond, time.Second, 10 * time.Minute, 3 * time.Hour, 100 * time.Hour, 1 << 62} {
		c := NewNode(Config{ID: "home", Incarnation: 1, Check: true}, 0)
		c.Step(0, Submit{Ref: 1, Terms: Terms{Name: "f", Kind: task.KindProc, Estimate: each}, N: 1 << 50})
		c.Step(0, Submit{Ref: 2, Terms: Terms{Name: "f", Kind: task.KindProc, Estimate: each}, N: 1 << 50})
		_, sum, stays := c.SurplusSources()
		if sum < each/2 && sum < time.Hour || sum > proto.MaxTotalRunTime || stays < 0 || stays > sum {
			t.Errorf("tasks of %v: a surplus of %v, of which %v may start here", each, sum, stays)
		}
		c.Step(0, Submit{Ref: 2, Terms: Terms{Name: "f", Kind: task.KindProc, Estimate: each}, N: 3})
		if _, again, _ := c.SurplusSources(); again < sum {
			t.Errorf("tasks of %v: three more make a surplus of %v of %v", each, again, sum)
		}
	}
}

// TestPaceIsMeasured: 100 MiB/s are assumed at first. A few transfers show the line's pace, one that
// stalls does not change it, and a lasting change shows in time.
func TestPaceIsMeasured(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Members()
	w.Pass(time.Second)
	home := w.Nodes["home"]
	near := func(p PeerID, want int64) bool {
		got := home.Bandwidth(p)
		return got > want*4/5 && got < want*5/4
	}
	move := func(times int, rate int64) {
		for range times {
			w.Step("home", Moved{Peer: "a", Bytes: 1 << 20, Took: time.Second << 20 / time.Duration(rate)})
		}
	}
	if !near("a", 100<<20) {
		t.Errorf("%d B/s are believed at first", home.Bandwidth("a"))
	}
	w.Step("home", Moved{Peer: "a", Bytes: 300 << 10, Took: 10 * time.Second})
	if home.Bandwidth("a") < 50<<20 {
		t.Errorf("%d B/s after one transfer that stalled", home.Bandwidth("a"))
	}
	move(40, 1<<20)
	if !near("a", 1<<20) {
		t.Errorf("%d B/s over a line that makes a MiB", home.Bandwidth("a"))
	}
	if !near("b", 100<<20) {
		t.Errorf("%d B/s to another peer", home.Bandwidth("b"))
	}
	if took := home.TransferDelay("a", &Terms{Name: "f", InBytes: 10 << 20}); took < 8*time.Second || took > 12*time.Second {
		t.Errorf("a task of 10 MiB is %v away", took)
	}
	move(200, 500<<20)
	if !near("a", 500<<20) {
		t.Errorf("%d B/s after the line became fast", home.Bandwidth("a"))
	}
}
