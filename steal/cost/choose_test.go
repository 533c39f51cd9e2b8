package cost

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

const ms = time.Millisecond

// pair returns a model of this node and some peers, each with four free cores and a round trip of a millisecond.
func pair(now time.Duration, peers ...string) *Model {
	m := New()
	for _, id := range append([]string{"here"}, peers...) {
		m.Update(Peer{
			ID: id, Self: id == "here", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4, RTT: ms, Machine: Machine{Score: 1},
			Load: Load{Heard: true, Free: 4, At: now},
		})
	}
	return m
}

func (m *Model) ran(now time.Duration, peer string, in int64, took time.Duration, times int) {
	for range times {
		m.Learn(now, "f", peer, Sample{In: in, Out: -1, Ran: took})
	}
}

func askF(in int64) *Ask { return &Ask{Function: "f", Kind: task.KindFunc, In: in, Out: -1} }

func (m *Model) estimateOf(now time.Duration, peer string, a *Ask) Estimate {
	for _, e := range m.Estimates(now, a, nil) {
		if e.Peer == peer {
			return e
		}
	}
	panic("no " + peer)
}

func near(got, want time.Duration, share float64) bool {
	return math.Abs(float64(got-want)) <= share*float64(want)
}

// TestFirstCallGoesByWhatIsAnnounced: before the function has run anywhere, a peer that announces four times the speed gets long
// tasks, but not those that are shorter than a message.
func TestFirstCallGoesByWhatIsAnnounced(t *testing.T) {
	for _, test := range []struct {
		hint time.Duration
		want string
	}{{time.Second, "there"}, {500 * time.Microsecond, "here"}} {
		m := pair(0, "there")
		m.Update(Peer{ID: "there", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4, RTT: ms, Machine: Machine{Score: 8}, Load: Load{Heard: true, Free: 4, At: 1}})
		a := askF(100)
		a.Hint = test.hint
		if c := m.Choose(1, a); c.Peer != test.want {
			t.Errorf("of %v: %s, since %v\n%+v\n%+v", test.hint, c.Peer, c.Why, c.Here, c.Other)
		}
	}
}

// TestFunctionsHaveTheirOwnSpeeds: a peer that is fast at one function may be slow at another.
func TestFunctionsHaveTheirOwnSpeeds(t *testing.T) {
	m := pair(0, "there")
	for range 20 {
		m.Learn(0, "f", "here", Sample{Out: -1, Ran: 400 * ms})
		m.Learn(0, "f", "there", Sample{Out: -1, Ran: 100 * ms})
		m.Learn(0, "g", "here", Sample{Out: -1, Ran: 100 * ms})
		m.Learn(0, "g", "there", Sample{Out: -1, Ran: 400 * ms})
	}
	for name, want := range map[string]string{"f": "there", "g": "here"} {
		if c := m.Choose(0, &Ask{Function: name, Kind: task.KindFunc}); c.Peer != want {
			t.Errorf("%s goes %s: %v", name, c.Peer, c.Why)
		}
	}
}

// TestStaleLoadWidensAndNeverRejects: a peer that was busy an hour ago is a candidate, and the estimate of its queue has a wide spread.
func TestStaleLoadWidensAndNeverRejects(t *testing.T) {
	m := pair(0, "there")
	m.ran(0, "there", 0, 100*ms, 20)
	m.ran(0, "here", 0, 10*time.Second, 20)
	m.Update(Peer{ID: "there", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4, RTT: ms, Machine: Machine{Score: 1}, Load: Load{Heard: true, Queued: 40 * time.Second, At: 1}})
	was := m.estimateOf(1, "there", askF(0)).Queue
	if got := time.Duration(was.Mean); !near(got, 10*time.Second, 0.05) {
		t.Errorf("40 s of work for four cores: a wait of %v", got)
	}
	spread := 0.0
	for _, age := range []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, time.Minute, time.Hour} {
		e := m.estimateOf(age, "there", askF(0))
		if e.Rejected != "" {
			t.Errorf("%v old: rejected, since it %s", age, e.Rejected)
		}
		share := math.Sqrt(e.Queue.Var) / e.Queue.Mean
		if share < spread {
			t.Errorf("%v old: a spread of %.2f, and before it was %.2f", age, share, spread)
		}
		spread = share
	}
	m.ran(time.Hour, "there", 0, 100*ms, 20)
	m.ran(time.Hour, "here", 0, 10*time.Second, 20)
	if c := m.Choose(time.Hour, askF(0)); c.Peer != "there" {
		t.Errorf("what was said an hour ago keeps it from %+v", c.Other)
	}
}

// TestNextOneKnowsOfTheLast: of five tasks at once not all go to the one free core.
func TestNextOneKnowsOfTheLast(t *testing.T) {
	m := pair(0, "a", "b")
	for _, id := range []string{"a", "b"} {
		m.Update(Peer{ID: id, Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 1, RTT: ms, Machine: Machine{Score: 1}, Load: Load{Heard: true, Free: 1, At: 1}})
		m.ran(1, id, 0, 100*ms, 20)
	}
	m.ran(1, "here", 0, 2*time.Second, 20)
	went := map[string]int{}
	for range 8 {
		went[m.Choose(1, askF(0)).Peer]++
	}
	if went["a"] < 3 || went["b"] < 3 {
		t.Errorf("they went to %v", went)
	}
}

// TestMovesOnlyIfItGains: a task moves if that gains a fifth (a tenth with many samples), and probably does.
func TestMovesOnlyIfItGains(t *testing.T) {
	for _, test := range []struct {
		here, there, rtt time.Duration
		samples          int
		why              Why
		goes             string
	}{
		{100 * ms, 92 * ms, 100 * time.Microsecond, 20, TooLittle, "here"},
		{100 * ms, 84 * ms, 100 * time.Microsecond, 20, Best, "there"},
		{100 * ms, 84 * ms, 100 * time.Microsecond, 9, TooLittle, "here"},
		{100 * ms, 60 * ms, 100 * time.Microsecond, 20, Best, "there"},
		{100 * ms, 60 * ms, 18 * ms, 20, Best, "there"}, // the round trip counts only once
		{200 * ms, 60 * ms, 15 * ms, 20, Best, "there"},
		{100 * ms, 100 * ms, 0, 20, Best, "here"},
	} {
		m := pair(0)
		m.Update(Peer{ID: "there", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4, RTT: max(test.rtt, 1), Machine: Machine{Score: 1}, Load: Load{Heard: true, Free: 4, At: 1}})
		m.ran(1, "here", 0, test.here, test.samples)
		m.ran(1, "there", 0, test.there, test.samples)
		if c := m.Choose(1, askF(0)); c.Peer != test.goes || c.Why != test.why {
			t.Errorf("%v here, %v there, round trip %v: %s, since %v (margin %v, confidence %.2f)", test.here, test.there, test.rtt, c.Peer, c.Why, c.Margin, c.Confidence)
		}
	}
}

// TestMovesOnlyIfLikely: samples that are half an hour old do not justify a move that gains a third.
func TestMovesOnlyIfLikely(t *testing.T) {
	for _, test := range []struct {
		at   time.Duration
		why  Why
		goes string
	}{{1, Best, "there"}, {30 * time.Minute, TooUnsure, "here"}} {
		m := pair(test.at, "there")
		m.ran(1, "here", 0, 100*ms, 20)
		m.ran(1, "there", 0, 66*ms, 20)
		if c := m.Choose(test.at, askF(0)); c.Peer != test.goes || c.Why != test.why {
			t.Errorf("after %v: %s, since %v (margin %v, confidence %.2f)", test.at, c.Peer, c.Why, c.Margin, c.Confidence)
		}
	}
}

// TestStaysForAFewRuns: after a move the function stays, unless its new place has become much worse.
func TestStaysForAFewRuns(t *testing.T) {
	m := pair(0, "a", "b")
	m.ran(0, "here", 0, time.Second, 20)
	m.ran(0, "a", 0, 100*ms, 20)
	m.ran(0, "b", 0, 112*ms, 20)
	if c := m.Choose(0, askF(0)); c.Peer != "a" {
		t.Fatalf("%s: %v", c.Peer, c.Why)
	}
	m.ran(1, "b", 0, 95*ms, 80)
	var went []string
	for range 4 {
		m.functions["f"].trialCredit = 0
		for k := range m.peers {
			m.peers[k].coreTimeSentSinceLoad = 0
		}
		went = append(went, m.Choose(1, askF(0)).Peer)
	}
	if fmt.Sprint(went) != "[a a b b]" {
		t.Errorf("it goes to %v", went)
	}
}

// TestTrialsHaveABudget: with a hundred newcomers that announce an unremarkable speed, trials take about a twentieth of the time.
func TestTrialsHaveABudget(t *testing.T) {
	names := make([]string, 100)
	for k := range names {
		names[k] = fmt.Sprintf("p%02d", k)
	}
	m := pair(0, names...)
	m.ran(0, "here", 0, 100*ms, 20)
	now, tried, lost := time.Duration(0), map[string]bool{}, time.Duration(0)
	const runs = 1000
	for range runs {
		now += time.Second
		for id := range m.slotByID {
			p := *m.findPeer(id)
			p.Load.At = now
			m.Update(p.Peer)
		}
		c := m.Choose(now, askF(0))
		took := 100 * ms
		if c.Why == Explores {
			tried[c.Peer], took = true, 200*ms
			lost += 100 * ms
		}
		m.ran(now, c.Peer, 0, took, 1)
	}
	if len(tried) < 50 {
		t.Errorf("of 100 newcomers %d were tried", len(tried))
	}
	if share := float64(lost) / float64(runs*100*ms); share > 0.07 {
		t.Errorf("trials took %.2f of the time", share)
	}
}

func TestConstraints(t *testing.T) {
	base := Peer{ID: "there", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4, Memory: 1 << 30, RTT: ms, Machine: Machine{Score: 1}, Zone: "z1", Labels: []string{"gpu=yes"}, Load: Load{Heard: true, Free: 4, At: 1}}
	for _, test := range []struct {
		peer func(*Peer)
		ask  func(*Ask)
		want string
	}{
		{nil, nil, ""},
		{func(p *Peer) { p.Away = "it does not answer" }, nil, "it does not answer"},
		{nil, func(a *Ask) { a.Local = true }, RejectedLocal},
		{nil, func(a *Ask) { a.On = []string{"here"} }, RejectedOn},
		{nil, func(a *Ask) { a.Avoid = []string{"there"} }, RejectedAvoid},
		{nil, func(a *Ask) { a.Zones = []string{"z2", ""} }, RejectedZone},
		{nil, func(a *Ask) { a.Zones = []string{"z1", ""} }, ""},
		{nil, func(a *Ask) { a.Require = []string{"gpu=no"} }, RejectedLabel},
		{nil, func(a *Ask) { a.Require = []string{"gpu=yes"} }, ""},
		{nil, func(a *Ask) { a.Needs.Memory = 2 << 30 }, RejectedMemory},
		{nil, func(a *Ask) { a.Needs.Cores = task.Count(5) }, RejectedCores},
		{func(p *Peer) { p.Kinds = nil }, nil, RejectedDaemon},
		{func(p *Peer) { p.Knows = false }, func(a *Ask) { a.Function = "g" }, RejectedFunction},
		{func(p *Peer) { p.Knows = false }, nil, ""}, // it has run it
		{nil, func(a *Ask) { a.Deadline = 20 * ms }, RejectedDeadline},
	} {
		m, p, a := pair(0), base, askF(0)
		if test.peer != nil {
			test.peer(&p)
		}
		if test.ask != nil {
			test.ask(a)
		}
		m.Update(p)
		m.ran(1, "there", 0, 100*ms, 20)
		m.ran(1, "here", 0, time.Second, 20)
		c, e := m.Choose(1, a), m.estimateOf(1, "there", a)
		if e.Rejected != test.want {
			t.Errorf("%+v: rejected since it %q, want %q", a, e.Rejected, test.want)
		}
		if there := c.Peer == "there"; there != (test.want == "") && test.want != RejectedDeadline {
			t.Errorf("%+v: it goes %q, since %v", a, c.Peer, c.Why)
		}
		if test.want == RejectedDeadline && c.Why != TooLate {
			t.Errorf("no node meets the deadline: %q, since %v", c.Peer, c.Why)
		}
	}
}

// TestEnergyHasAPrice: a machine on battery sends away tasks that it would otherwise run.
func TestEnergyHasAPrice(t *testing.T) {
	for _, test := range []struct {
		energy float64
		want   string
	}{{0, "here"}, {1, "there"}} {
		m := pair(0, "there")
		m.ran(0, "here", 0, 100*ms, 20)
		m.ran(0, "there", 0, 95*ms, 20)
		a := askF(0)
		a.Energy = test.energy
		if c := m.Choose(0, a); c.Peer != test.want {
			t.Errorf("at %v it goes %s, since %v", test.energy, c.Peer, c.Why)
		}
	}
}

// TestReportsTeach: reports correct the estimates where no outcome contains the run time, and Accuracy shows the error.
func TestReportsTeach(t *testing.T) {
	m := pair(0, "there")
	for k := range 30 {
		now := time.Duration(k) * time.Second
		c := m.Choose(now, askF(0))
		took := 150 * ms
		if !c.Local {
			took = 31 * ms // including a millisecond on the line
		}
		m.Report(now, &Report{Ask: *askF(0), Expected: c.Chosen, Took: took})
	}
	if c := m.Choose(time.Minute, askF(0)); c.Peer != "there" || !near(c.Chosen.Total.P50(), 31*ms, 0.2) {
		t.Errorf("it goes %s, for %v", c.Peer, c.Chosen.Total.P50())
	}
	if a := m.Accuracy(); a.Reports != 30 || a.Ratio <= 0 || a.Ratio > 1 {
		t.Errorf("the error is told as %+v", a)
	}
}

// TestChooseAllocatesNothing, averaged over many choices.
func TestChooseAllocatesNothing(t *testing.T) {
	m := crowd(200)
	a := askF(3000)
	now := 2 * time.Second
	if n := testing.AllocsPerRun(100, func() { now += ms; m.Choose(now, a) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

// TestChoiceIsTheBestOfTheEstimates: the best peer is never among those that the search skips for speed.
func TestChoiceIsTheBestOfTheEstimates(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		m := crowd(50 + r.IntN(50))
		for range r.IntN(300) {
			m.Learn(time.Duration(r.Int64N(int64(time.Second))), "f", fmt.Sprintf("peer-%04d", r.IntN(100)), Sample{In: r.Int64N(1 << 20), Out: 10, Ran: time.Duration(r.Int64N(int64(time.Second)))})
		}
		now := time.Second + time.Duration(r.Int64N(int64(time.Minute)))
		a := &Ask{Function: "f", Kind: task.KindFunc, In: r.Int64N(1 << 22), Out: -1, Energy: r.Float64()}
		best := m.Estimates(now, a, nil)[0]
		f := m.ensureFunction("f")
		s := peerSearch{model: m, fn: f, ask: a, now: now, profile: f.newTaskProfile(now, a)}
		if s.compareAll(safelyInTime); s.best.Peer != best.Peer {
			t.Fatalf("seed %d: %s is the best, found was %s", seed, best.Peer, s.best.Peer)
		}
	}
}

// TestAMemberThatLeavesIsForgotten: a newcomer in the slot of a member that left starts without its samples.
func TestAMemberThatLeavesIsForgotten(t *testing.T) {
	m := pair(0, "a")
	m.ran(0, "a", 0, time.Second, 20)
	here := *m.findPeer("here")
	m.Meet([]Peer{here.Peer, {ID: "b", Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 4}})
	if e := m.estimateOf(0, "b", askF(0)); e.Samples != 0 || m.findPeer("a") != nil {
		t.Errorf("b has %d samples; a is %v", e.Samples, m.findPeer("a"))
	}
}

// crowd returns a model of n different peers. Every second one has run the function.
func crowd(n int) *Model {
	m := New()
	for i := range n {
		m.Update(Peer{
			ID: fmt.Sprintf("peer-%04d", i), Self: i == n/2, Kinds: []task.Kind{task.KindFunc}, Knows: true, Cores: 1 + i%16,
			Labels: []string{"gpu=no", "rack=r1", "zone=z1"}, Zone: "z1", Machine: Machine{MHz: 1500 + float64(i*37%3000)}, RTT: time.Duration(i*7%40) * time.Millisecond,
			Load: Load{Heard: true, Free: i % 3, Queued: time.Duration(i*13%50) * 10 * time.Millisecond, At: time.Second},
		})
		if i%2 == 0 {
			for k := range 3 {
				m.Learn(time.Second, "f", fmt.Sprintf("peer-%04d", i), Sample{In: int64(1000 << k), Out: 100, Ran: time.Duration(20+i*31%100) * time.Millisecond << k})
			}
		}
	}
	return m
}

// BenchmarkChoose is a choice among 1,000 peers: at most 50 µs, and nothing is allocated.
func BenchmarkChoose(b *testing.B) {
	for _, test := range []struct {
		name string
		ask  Ask
	}{
		{"plain", Ask{Function: "f", Kind: task.KindFunc, In: 3000, Out: -1}},
		{"constrained", Ask{Function: "f", Kind: task.KindFunc, In: 3000, Out: -1, Deadline: time.Minute, Zones: []string{"z0", "z1"}, Require: []string{"gpu=no"}, Avoid: []string{"peer-0001"}, Energy: 0.1}},
		{"unseen", Ask{Function: "g", Kind: task.KindFunc, In: 3000, Out: -1}},
	} {
		b.Run(test.name, func(b *testing.B) {
			m := crowd(1000)
			now := 2 * time.Second
			b.ReportAllocs()
			for b.Loop() {
				now += time.Millisecond
				m.Choose(now, &test.ask)
			}
		})
	}
}

// TestReportsTellOfASlowLine: outcomes show that a function runs fast at a peer, but reports show that the whole takes long. So
// it returns after a few calls, and is tried there again later.
func TestReportsTellOfASlowLine(t *testing.T) {
	m := pair(0, "there")
	runs := map[string]time.Duration{"here": 30 * time.Millisecond, "there": 3 * time.Millisecond}
	ask := *askF(1000)
	now := time.Second
	one := func(line time.Duration) string {
		now += 50 * time.Millisecond
		c := m.Choose(now, &ask)
		took := runs[c.Peer]
		if c.Peer == "there" {
			took += line
		}
		now += took
		m.Learn(now, "f", c.Peer, Sample{In: ask.In, Out: 10, Ran: runs[c.Peer]})
		m.Report(now, &Report{Ask: ask, Expected: c.Chosen, Took: took})
		return c.Peer
	}
	times := func(n int, line time.Duration) (there int) {
		for range n {
			if one(line) == "there" {
				there++
			}
		}
		return there
	}
	for range 4 {
		m.Learn(now, "f", "there", Sample{In: ask.In, Out: 10, Ran: runs["there"]})
		m.Learn(now, "f", "here", Sample{In: ask.In, Out: 10, Ran: runs["here"]})
	}
	times(20, time.Millisecond)
	if there := times(20, time.Millisecond); there < 18 {
		t.Fatalf("with a fast line %d of 20 go there", there)
	}
	if there := times(20, 300*time.Millisecond); there > 6 {
		t.Errorf("with a slow line %d of 20 go there", there)
	}
	if there := times(1200, 300*time.Millisecond); there > 60 {
		t.Errorf("with a slow line %d of 1200 go there", there)
	}
	times(600, time.Millisecond)
	if there := times(20, time.Millisecond); there < 18 {
		t.Errorf("after the line has recovered %d of 20 go there", there)
	}
}

// TestTheQueueOfAnotherJobDrivesNoCallAway has a batch queued on this node, whose tasks keep the peer busy too.
func TestTheQueueOfAnotherJobDrivesNoCallAway(t *testing.T) {
	m := pair(0, "there")
	for id, queued := range map[string]time.Duration{"here": time.Minute, "there": 200 * ms} {
		m.ran(0, id, 0, 10*ms, 10)
		busy := m.findPeer(id).Peer
		busy.Load = Load{Heard: true, Queued: queued, At: time.Second}
		m.Update(busy)
	}
	a := askF(0)
	a.Deadline = 300 * ms
	if c := m.Race(time.Second, a).Choice; !c.Local {
		t.Errorf("the call goes to %q, because %v", c.Peer, c.Why)
	}
}
