package decide

import (
	"flag"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

var (
	worlds = flag.Int("worlds", 100, "worlds per setting")
	seed   = flag.Uint64("seed", 1, "of the first world")
)

// TestDecidesWithinTenPercent: at the drift that package decide defines as 1, at least 95 % of the decisions
// are within ten percent of the best, and every simple rule is much worse.
func TestDecidesWithinTenPercent(t *testing.T) {
	set := Setting{Drift: 1}
	all := Try(*seed, *worlds, set)
	t.Logf("worlds from seed %d on\n%s", *seed, Table(set, all))
	filch := all[0]
	if filch.Right < 0.95 {
		t.Errorf("right: %.1f %% of the decisions are within 10 %% of the best, want 95 %%", 100*filch.Right)
	}
	if filch.Regret > 0.02 {
		t.Errorf("regret: %.1f %%, want at most 2 %%", 100*filch.Regret)
	}
	for _, r := range all[2:] {
		if r.Regret < 10*filch.Regret {
			t.Errorf("regret: %q has %.1f %%, and filch %.1f %%", r.Name, 100*r.Regret, 100*filch.Regret)
		}
	}
}

// TestEstimatesAreHonest: the expected time is right on average, and about a tenth of the tasks takes longer
// than the 90th percentile, whether the news of queues are a second old or ten. The best of many estimates is
// on average a little too optimistic, so the actual share is nearer to a sixth.
func TestEstimatesAreHonest(t *testing.T) {
	for _, test := range []struct {
		set        Setting
		bias, over float64
	}{
		{Setting{Drift: 1}, 0.05, 0.18},
		{Setting{Drift: 3, News: 10}, 0.12, 0.22},
	} {
		all := Try(*seed, *worlds, test.set)
		t.Logf("worlds from seed %d on\n%s", *seed, Table(test.set, all))
		if b := all[0].Bias; b < -test.bias || b > test.bias {
			t.Errorf("bias: tasks take %+.1f %% of what was expected, want within %g %%", 100*b, 100*test.bias)
		}
		if o := all[0].Over; o < 0.05 || o > test.over {
			t.Errorf("ninety: %.1f %% take longer than their 90th percentile, want at most %g %%", 100*o, 100*test.over)
		}
	}
}

// TestWhereItBreaks logs the drift at which one decision a second is not enough any more, for people to read
// (make decide).
func TestWhereItBreaks(t *testing.T) {
	steady.OnRequest(t, testing.Verbose(), "make decide; it only prints a table")
	for _, set := range []Setting{{Drift: 0}, {Drift: 0.3}, {Drift: 1}, {Drift: 3}, {Drift: 10}, {Drift: 30}, {Drift: 1, News: 10}, {Drift: 1, News: 30}} {
		t.Log("\n" + Table(set, Try(*seed, *worlds, set)))
	}
}
