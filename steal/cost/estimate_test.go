package cost

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

func TestQuantilesAreThoseOfALogNormal(t *testing.T) {
	for _, s := range []float64{0.01, 0.1, 0.3, 0.5, 1, 1.2} {
		median := 50e6
		d := Dist{Mean: median * math.Exp(s*s/2)}
		d.Var = d.Mean * d.Mean * math.Expm1(s*s)
		if got := d.P50(); !near(got, 50*ms, 0.002) {
			t.Errorf("spread %v: P50 is %v", s, got)
		}
		if got, want := d.P90(), time.Duration(median*math.Exp(z90*s)); !near(got, want, 0.002) {
			t.Errorf("spread %v: P90 is %v, want %v", s, got, want)
		}
	}
	if d := (Dist{}); d.P50() != 0 || d.P90() != 0 {
		t.Errorf("nothing takes %v, %v", d.P50(), d.P90())
	}
}

// TestSumsOfParts compares with a simulation of a queue, a way and a run.
func TestSumsOfParts(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	parts := []Dist{logNormal(10e6, 0.3, 0.3), uncertainDist(5e6, 0.3), logNormal(40e6, 0.2, 0.01)}
	sum := parts[0].Add(parts[1]).Add(parts[2])
	below, median := 0, 0
	const n = 20000
	for range n {
		one := 0.0
		for _, p := range parts {
			s := p.logVar(p.Var)
			one += p.Mean * math.Exp(math.Sqrt(s)*r.NormFloat64()-s/2)
		}
		if one <= float64(sum.P90()) {
			below++
		}
		if one <= float64(sum.P50()) {
			median++
		}
	}
	if share := float64(below) / n; share < 0.88 || share > 0.92 {
		t.Errorf("%v of sums are below their P90", share)
	}
	if share := float64(median) / n; share < 0.48 || share > 0.52 {
		t.Errorf("%v of sums are below their P50", share)
	}
}

// TestEveryPartCountsOnce: to a peer with a free core the total is one round trip, the transfers each way, and the run.
func TestEveryPartCountsOnce(t *testing.T) {
	m := pair(0, "there")
	m.ran(0, "there", 1<<20, 100*ms, 20)
	there := *m.findPeer("there")
	there.RTT = 80 * ms
	m.Update(there.Peer)
	a := askF(1 << 20)
	a.Out = 2 << 20
	e := m.estimateOf(0, "there", a)
	way := Way{RTT: 80 * ms}
	want := way.To(1<<20) + 100*ms + way.Back(2<<20)
	if way.To(0)+way.Back(0) != way.RTT {
		t.Errorf("both ways take %v of a round trip of %v", way.To(0)+way.Back(0), way.RTT)
	}
	if got := time.Duration(e.Total.Mean); !near(got, want, 0.06) {
		t.Errorf("counted once the parts are %v, and the total is %v", want, got)
	}
}

// TestOldSamplesLoseWeight, however many there were.
func TestOldSamplesLoseWeight(t *testing.T) {
	m := pair(0, "there")
	m.ran(0, "there", 1000, 100*ms, 1000)
	now := time.Second
	for k := range 6 {
		m.ran(now, "there", 1000, 300*ms, 1)
		if got := m.estimateOf(now, "there", askF(1000)).Run.P50(); k == 5 && !near(got, 300*ms, 0.15) {
			t.Errorf("after 1,000 times 100 ms and 6 times 300 ms it is believed to take %v", got)
		}
	}
}

// TestWhatIsOldIsDoubted: an old estimate keeps its mean and gains variance.
func TestWhatIsOldIsDoubted(t *testing.T) {
	m := pair(0, "there")
	m.ran(0, "there", 1000, 100*ms, 20)
	fresh, old := m.estimateOf(0, "there", askF(1000)), m.estimateOf(20*time.Minute, "there", askF(1000))
	if old.Run.Doubt < 4*fresh.Run.Doubt {
		t.Errorf("after 20 minutes the variance of what is believed is %v, and it was %v", old.Run.Doubt, fresh.Run.Doubt)
	}
	if !near(old.Run.P50(), 100*ms, 0.2) {
		t.Errorf("after 20 minutes it is believed to take %v", old.Run.P50())
	}
}

func TestTimesFollowInputs(t *testing.T) {
	for _, power := range []float64{0, 0.5, 1, 1.5} {
		m := pair(0, "there")
		for k := range 60 {
			in := int64(1000) << (k % 6)
			m.ran(0, "there", in, time.Duration(10e6*math.Pow(float64(in)/1000, power)), 1)
		}
		want := time.Duration(10e6 * math.Pow(200, power))
		if got := m.estimateOf(0, "there", askF(200_000)).Run.P50(); !near(got, want, 0.25) {
			t.Errorf("power %v: an input six times as long as the longest takes %v, believed is %v", power, want, got)
		}
	}
}

// TestAFarInputIsAGuess: a function that took 0.4 s with 8 bytes is not expected to take weeks with 100 MB, and the choice is marked as a guess.
func TestAFarInputIsAGuess(t *testing.T) {
	m := pair(0)
	m.ran(0, "here", 8, 400*ms, 30)
	near, far := m.estimateOf(0, "here", askF(8)), m.estimateOf(0, "here", askF(100<<20))
	if p50, p90 := far.Run.P50(), far.Run.P90(); p50 > 10*time.Second || p50 < near.Run.P50() || p90 < 3*p50 {
		t.Errorf("%v, at worst %v", p50, p90)
	}
	if !m.Choose(0, askF(100<<20)).Guess || m.Choose(0, askF(64)).Guess {
		t.Error("the choice does not say what is a guess")
	}
}

// TestPaceTakesAnything: whatever a driver reports, the pace stays within bounds.
func TestPaceTakesAnything(t *testing.T) {
	for _, took := range []time.Duration{-1, 0, 1, time.Second, 1 << 62} {
		for _, bytes := range []int64{-1, 0, 1, 1 << 20, 1 << 62} {
			var p Pace
			for range 1000 {
				p.Learn(bytes, took)
			}
			if got := p.Of(1 << 62); got < 0 || got > time.Hour {
				t.Errorf("%d bytes in %v: %v", bytes, took, got)
			}
		}
	}
}
