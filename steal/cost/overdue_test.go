package cost

import (
	"slices"
	"testing"
	"time"
)

// A gateway is a model in which this node needs 100 ms for a call, and the peer "there" needs 40 ms.
type gateway struct {
	*Model
	now time.Duration
}

func newGateway() *gateway {
	g := &gateway{pair(time.Second, "there"), time.Second}
	g.ran(g.now, "here", 0, 100*ms, 20)
	g.ran(g.now, "there", 0, 40*ms, 20)
	return g
}

// pass advances the time, and has every node announce that it is idle.
func (g *gateway) pass(d time.Duration) {
	g.now += d
	for k := range g.peers {
		p := g.peers[k].Peer
		p.Load.At = g.now
		g.Update(p)
	}
}

// send begins a call on the peer.
func (g *gateway) send() *Flight {
	e := g.estimateOf(g.now, "there", askF(0))
	return g.Begin(g.now, "f", &e)
}

// call sends a call to the peer and ends it after the given time.
func (g *gateway) call(took time.Duration, how Ending) {
	fl := g.send()
	g.pass(took)
	g.End(g.now, fl, how)
}

func (g *gateway) choice() string { return g.Choose(g.now, askF(0)).Peer }

func TestAnOverdueCallCountsAtOnce(t *testing.T) {
	g := newGateway()
	g.send()
	if g.pass(60 * ms); g.choice() != "there" {
		t.Error("the peer is avoided before its call is overdue")
	}
	if g.pass(40 * ms); g.choice() != "here" {
		t.Error("the peer is chosen although its call is overdue")
	}
}

func TestATimeoutIsALowerBound(t *testing.T) {
	for _, test := range []struct {
		took     time.Duration
		timedOut bool
		want     string
	}{
		{500 * ms, true, "here"},
		{70 * ms, true, "here"},   // it is not overdue yet, but every call might end like this
		{5 * ms, true, "there"},   // the deadline was too short for any node
		{70 * ms, false, "there"}, // the function returned an error in time
		{500 * ms, false, "here"},
	} {
		g := newGateway()
		c := g.Choose(g.now, askF(0))
		g.pass(test.took)
		g.Report(g.now, &Report{Ask: *askF(0), Expected: c.Chosen, Took: test.took, Failed: true, TimedOut: test.timedOut})
		if got, e := g.choice(), g.estimateOf(g.now, "there", askF(0)); got != test.want || e.Total.P50() < test.took && got == "here" {
			t.Errorf("%+v: the next call goes %s, and the peer is expected to take %v", test, got, e.Total.P50())
		}
	}
}

func TestOnlyFrequentFailuresCount(t *testing.T) {
	for every, wantAvoided := range map[int]bool{10: false, 2: true, 1: true} {
		g, avoided := newGateway(), false
		for k := range 100 {
			how := Answered
			if k%every == 0 {
				how = Failed
			}
			g.call(40*ms, how)
			avoided = avoided || g.choice() == "here"
		}
		if avoided != wantAvoided {
			t.Errorf("one call in %d fails, and the peer is avoided: %v", every, avoided)
		}
	}
}

func TestOvertakenCallsCountOnlyIfTheyAreFrequent(t *testing.T) {
	for every, wantAvoided := range map[int]bool{50: false, 3: true} {
		g, avoided := newGateway(), false
		for k := range 200 {
			var straggler *Flight
			if k%every == 0 {
				straggler = g.send()
			}
			g.pass(ms)
			g.call(41*ms, Answered)
			if g.pass(500 * ms); straggler != nil {
				g.End(g.now, straggler, TimedOut)
			}
			avoided = avoided || g.choice() == "here"
		}
		if avoided != wantAvoided {
			t.Errorf("one in %d calls hangs: the peer is avoided: %v", every, avoided)
		}
	}
}

// probes makes a choice at the given interval while the peer hangs, and returns the seconds at which it was probed.
func (g *gateway) probes(every, length time.Duration) (at []int) {
	for start := g.now; g.now-start < length; g.pass(every) {
		if c := g.Choose(g.now, askF(0)); c.Why == Probes {
			at = append(at, int((g.now - start).Seconds()))
			g.call(100*ms, TimedOut)
		}
	}
	return at
}

func TestProbesBecomeRarer(t *testing.T) {
	for _, test := range []struct {
		every, length time.Duration
		want          []int
	}{
		{10 * ms, 35 * time.Second, []int{1, 3, 7, 15, 23, 31}},
		{time.Second, 800 * time.Second, []int{7, 23, 55, 119, 247, 503, 759}}, // few choices, so their number is the limit
	} {
		g := newGateway()
		g.call(500*ms, TimedOut)
		if got := g.probes(test.every, test.length); !slices.Equal(got, test.want) {
			t.Errorf("with a choice every %v, probes are sent after %v seconds, want %v", test.every, got, test.want)
		}
	}
}

// TestNoProbeWhileCallersAreStuck covers a program without timeouts, which could lose a caller with every probe.
func TestNoProbeWhileCallersAreStuck(t *testing.T) {
	g := newGateway()
	g.send()
	g.send()
	if got := g.probes(50*ms, time.Minute); len(got) > 0 {
		t.Errorf("probes are sent after %v seconds", got)
	}
}

func TestOneProbeRestoresASlowPeer(t *testing.T) {
	g := newGateway()
	g.call(41*ms, Answered)
	g.ran(g.now, "there", 0, 400*ms, 20)
	for range 1000 {
		g.pass(50 * ms)
		c := g.Choose(g.now, askF(0))
		if c.Peer == "here" {
			continue
		}
		fl := g.Begin(g.now, "f", &c.Chosen)
		g.pass(41 * ms)
		g.End(g.now, fl, Answered)
		if got := g.choice(); c.Why != Probes || got != "there" {
			t.Errorf("the peer was chosen because %v, and the next call goes %s", c.Why, got)
		}
		return
	}
	t.Error("the peer is never probed")
}

// TestAPeerIsProbedAfterAHiccup covers a few slow runs that leave the peer's mean low but its 90th percentile high.
func TestAPeerIsProbedAfterAHiccup(t *testing.T) {
	g := newGateway()
	g.call(41*ms, Answered)
	g.pass(200 * ms)
	g.ran(g.now, "there", 0, 200*ms, 2)
	g.ran(g.now, "there", 0, 40*ms, 4)
	if got := g.choice(); got != "here" {
		t.Fatalf("after the hiccup, the call goes %s", got)
	}
	if got := g.probes(50*ms, 10*time.Second); len(got) == 0 {
		t.Error("the peer is never probed")
	}
}

// TestALateProbeThatWinsIsRepeatedSoon covers a peer that has recovered, but is slow to answer its first call.
func TestALateProbeThatWinsIsRepeatedSoon(t *testing.T) {
	g := newGateway()
	g.call(500*ms, TimedOut)
	g.probes(10*ms, 20*time.Second)
	var at []time.Duration
	for ; len(at) < 3 && g.now < time.Minute; g.pass(50 * ms) {
		r := g.Race(g.now, askF(0))
		if r.Probe != nil {
			at = append(at, g.now)
			g.pass(95 * ms)
			g.End(g.now, r.Probe, Answered)
		}
		g.End(g.now, r.First, Abandoned)
	}
	if len(at) < 3 || at[1]-at[0] > 2*firstProbeInterval || at[2]-at[1] < maxProbeInterval {
		t.Errorf("probes are sent at %v, want one early repetition and then the long interval", at)
	}
}

func TestAWaitingCallEarnsItsDuplicate(t *testing.T) {
	g := newGateway()
	g.Update(Peer{ID: "here", Self: true, Cores: 4, Load: Load{Heard: true, Queued: time.Second, At: g.now + 1}})
	g.ensureFunction("f").duplicateBudget.spent = maxDuplicateCredit
	r := g.Race(g.now, askF(0))
	for range 100 {
		wait, _ := r.Wait(g.now)
		if g.pass(wait); r.Backup(g.now) != nil {
			break
		}
	}
	if waited := g.now - r.First.Began; waited < time.Second || waited > 3*time.Second {
		t.Errorf("without budget or an idle core, the backup began after %v, want about 20 times %v", waited, r.First.overdueTimeout)
	}
}

func TestAFlightOutlivesItsPeer(t *testing.T) {
	g := newGateway()
	fl, here, other := g.send(), g.findPeer("here").Peer, g.findPeer("there").Peer
	g.Meet([]Peer{here})
	other.ID = "other"
	g.Meet([]Peer{here, other})
	g.pass(time.Second)
	g.End(g.now, fl, TimedOut)
	if e := g.estimateOf(g.now, "other", askF(0)); e.Overdue.Mean > 0 || g.findPeer("other").backlog.calls != 0 {
		t.Errorf("the next member in the slot is blamed: %+v", e)
	}
}

func TestOverdueFirstCallsCountAgainstThisNode(t *testing.T) {
	g := &gateway{pair(time.Second, "there"), time.Second}
	wrongHint := func(a *Ask) { a.Hint = ms }
	if !g.race(time.Second, wrongHint).Choice.Local {
		t.Fatal("the first call has left this node")
	}
	g.pass(100 * ms)
	if g.race(time.Second, wrongHint).Choice.Local {
		t.Error("a guess keeps calls on this node, although the first call has taken a hundred times as long")
	}
}
