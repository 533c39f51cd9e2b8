package speed

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A trial feeds a Job with tasks that run on two nodes, a and b, which have announced the same speed.
type trial struct {
	Job
	next uint64
}

func newTrial(prior Estimate) *trial {
	j := new(trial)
	for _, node := range []string{"a", "b"} {
		j.Track(node, func() Estimate { return prior })
	}
	return j
}

// finish adds tasks with the given run times in seconds, and updates the estimates.
func (j *trial) finish(node string, seconds ...float64) {
	for _, s := range seconds {
		j.Add(Sample{Node: node, Index: j.next, Ran: time.Duration(s * float64(time.Second))})
		j.next++
	}
	j.Update(nil, 0)
}

// slowdown returns how many times slower b seems than a, or 1 if neither is clearly faster.
func (j *trial) slowdown() float64 {
	a, _ := j.Estimate("a")
	b, _ := j.Estimate("b")
	if !a.FasterThan(b) && !b.FasterThan(a) {
		return 1
	}
	return a.Factor() / b.Factor()
}

func wantSlowdown(t *testing.T, j *trial, when string, want float64) {
	t.Helper()
	if got := j.slowdown(); math.Abs(got/want-1) > 0.1 {
		t.Errorf("%s, b seems %.2f times as slow as a, want %v", when, got, want)
	}
}

func TestOneTaskShowsThatANewNodeIsSlow(t *testing.T) {
	j := newTrial(Announced(1000))
	j.finish("a", 6, 6)
	j.finish("b", 30)
	wantSlowdown(t, j, "after three tasks", 5)
	if work, _, _ := j.Work(); math.Abs(work-6) > 0.1 {
		t.Errorf("a task takes %v s on a core of speed 1, want 6", work)
	}
}

func TestOneLargeTaskDoesNotOverturnAMeasuredSpeed(t *testing.T) {
	j := newTrial(Estimate{Variance: 0.003, Measured: true})
	j.finish("a", 1, 1, 1, 1)
	j.finish("b", 20)
	wantSlowdown(t, j, "after one large task", 1)
	j.finish("b", 20)
	wantSlowdown(t, j, "after the second", 20)
}

func TestAChangeIsNoticedWithinTwoTasks(t *testing.T) {
	j := newTrial(Announced(1000))
	for range 100 {
		j.finish("a", 1, 1)
		j.finish("b", 1)
	}
	for _, slowdown := range []float64{5, 1, 2} {
		for k := range 20 {
			j.finish("a", 1, 1)
			if j.finish("b", slowdown); k >= 1 {
				wantSlowdown(t, j, fmt.Sprintf("%d tasks after a change", k+1), slowdown)
			}
		}
	}
}

// TestAThrottledReferenceDoesNotMakeOthersFaster matters for nodes that have run no task, and keep their announced speed.
func TestAThrottledReferenceDoesNotMakeOthersFaster(t *testing.T) {
	j := newTrial(Announced(1000))
	j.finish("a", 5, 5, 5, 5, 5, 5)
	j.finish("b", 1, 1)
	if b, _ := j.Estimate("b"); b.Log != 0 {
		t.Errorf("b has the speed %v, want 1", b.Factor())
	}
	wantSlowdown(t, j, "with a throttled", 0.2)
}

func TestLateTasksAreEvidence(t *testing.T) {
	j := newTrial(Announced(1000))
	j.finish("a", 1, 1, 1, 1)
	j.Update([]Sample{{Node: "b", Index: 4, Ran: 4 * time.Second}, {Node: "b", Index: 5, Ran: 4 * time.Second}}, 0)
	wantSlowdown(t, j, "while two tasks are late", 4)
	if records := j.Records("work", 0); records != nil {
		t.Errorf("tasks that have not finished are remembered: %+v", records)
	}
}

// TestSizesAreNotMistakenForSpeeds runs jobs on equal nodes, of which b has a quarter of the cores.
func TestSizesAreNotMistakenForSpeeds(t *testing.T) {
	for name, size := range map[string]func(*rand.Rand, int) float64{
		"a heavy tail":  func(r *rand.Rand, _ int) float64 { return math.Exp(1.5 * r.NormFloat64()) },
		"two sizes":     func(r *rand.Rand, _ int) float64 { return []float64{0.2, 30}[r.IntN(2)] },
		"rare giants":   func(r *rand.Rand, _ int) float64 { return 1 + 50*float64(r.IntN(30)/29) },
		"largest first": func(_ *rand.Rand, k int) float64 { return 100 * math.Pow(0.9, float64(k)) },
		"largest last":  func(_ *rand.Rand, k int) float64 { return float64(1 + k*k) },
	} {
		const jobs = 200
		mistaken := 0
		for seed := range uint64(jobs) {
			j, r := newTrial(Announced(1000)), rand.New(rand.NewPCG(seed, 1))
			for k := range 60 {
				j.finish([]string{"a", "a", "a", "b"}[r.IntN(4)], size(r, k))
			}
			if records := j.Records("work", 0); math.Abs(records[0].Log-records[1].Log) > math.Log(1.5) {
				mistaken++
			}
		}
		if mistaken > jobs/20 {
			t.Errorf("with %s, %d of %d jobs remember equal nodes as unequal", name, mistaken, jobs)
		}
	}
}

// TestAShortSortedJobLeavesNoLastingSpeed gives the first tasks of a job to a, and the others to the equal node b.
func TestAShortSortedJobLeavesNoLastingSpeed(t *testing.T) {
	for _, test := range []struct {
		first, last  []float64
		isRemembered bool // for a while, because the result is that of equal tasks on unequal nodes
	}{
		{[]float64{6, 5, 4.5, 4, 3.5, 3}, []float64{1, 0.8, 0.6, 0.5, 0.4, 0.3}, false},
		{[]float64{40}, []float64{12, 9, 7, 5, 4, 4, 3, 3}, false},
		{[]float64{0.3, 0.4, 0.6, 0.9}, []float64{3, 4, 5, 6}, false},
		{[]float64{4, 4, 4, 4, 4, 4}, []float64{0.4, 0.4, 0.4, 0.4, 0.4, 0.4}, true},
		{[]float64{0.5, 0.5, 0.5, 0.5}, []float64{4, 4, 4, 4}, true},
	} {
		j := newTrial(Announced(1000))
		j.finish("a", test.first...)
		j.finish("b", test.last...)
		var table Table
		for _, r := range j.Records("work", 0) {
			table.Put(r)
		}
		differ := func(program string, now time.Duration) bool {
			estimate := func(node string) Estimate {
				if e, ok := table.Estimate(program, node, now); ok {
					return e
				}
				return Announced(1000)
			}
			return estimate("a").FasterThan(estimate("b")) || estimate("b").FasterThan(estimate("a"))
		}
		if differ("work", 0) != test.isRemembered || differ("other", 0) || differ("work", tentativeTTL) {
			t.Errorf("after %v and %v, the table has %+v", test.first, test.last, table.Records(0))
		}
	}
}

// TestTasksOfAnotherSizeClearTheHomeNode runs a job on b alone, because an ambiguous job has made a seem slow.
func TestTasksOfAnotherSizeClearTheHomeNode(t *testing.T) {
	for seconds, wantCleared := range map[float64]bool{0.4: false, 2: true} {
		first := newTrial(Announced(1000))
		first.finish("a", 4, 4, 4)
		first.finish("b", 0.4, 0.4, 0.4, 0.4)
		var table Table
		for _, r := range first.Records("work", 0) {
			table.Put(r)
		}
		second := new(trial)
		second.Track("b", func() Estimate { return Announced(1000) })
		second.finish("b", seconds, seconds, seconds)
		table.ForgetExplained("work", "a", &second.Job)
		if _, isKnown := table.Find("work", "a", 0); isKnown == wantCleared {
			t.Errorf("after tasks of %v s, the table has %+v", seconds, table.Records(0))
		}
	}
}

func TestShortTasksAreNotRemembered(t *testing.T) {
	j := newTrial(Announced(1000))
	j.finish("a", 0.001, 0.001, 0.001)
	j.finish("b", 0.02, 0.02)
	if records := j.Records("true", 0); records != nil {
		t.Errorf("the records are %+v", records)
	}
}

func TestTheTableFallsBackFromTheProgramToTheNode(t *testing.T) {
	var table Table
	table.Put(Record{Program: "xz", Node: "board", Estimate: Estimate{Log: -2, Variance: 0.01, Measured: true}})
	table.Put(Record{Program: "sleep", Node: "board", Estimate: Estimate{Log: 0, Variance: 0.01, Measured: true}})
	table.Put(Record{Program: "xz", Node: "board", Estimate: Estimate{Log: 1, Variance: 0.01}, At: -time.Hour}) // it is older
	table.Put(Record{Program: "xz", Node: "board", Estimate: Estimate{Log: math.NaN(), Variance: 0.01}})
	for program, want := range map[string]float64{"xz": -2, "sleep": 0, "cc": -1} {
		if e, ok := table.Estimate(program, "board", time.Hour); !ok || e.Log != want {
			t.Errorf("%s: the estimate is %+v (%v), want a Log of %v", program, e, ok, want)
		}
	}
	if e, ok := table.Estimate("xz", "board", RecordTTL); ok {
		t.Errorf("a record is used after it has expired: %+v", e)
	}
	for k := range 10 * maxTableNodes {
		table.Put(Record{Program: fmt.Sprint(k), Node: fmt.Sprint(k / 2), Estimate: Announced(1000), At: time.Duration(k)})
		table.Put(Record{Program: fmt.Sprint(k), Node: "busy", Estimate: Announced(1000), At: time.Duration(k)})
	}
	if n := len(table.Records(0)); n > 2*maxTableNodes+maxProgramsPerNode {
		t.Errorf("the table has grown to %d records", n)
	}
}
