package core_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/testbed/steady"
)

// newLineFlood returns a flood on machines with spare cores, in which most jobs wait for a licence or for memory.
func newLineFlood(t *testing.T, seed uint64) *flood {
	f, rng := newFlood(t, seed), rand.New(rand.NewPCG(seed, 47))
	var members []Member
	for _, id := range f.Order {
		cfg := f.Nodes[id].State.Config
		cfg.Cores, cfg.Has = 2+rng.IntN(4), []task.Supply{{Name: "licence", Amount: task.Count(2)}}
		if seed%4 > 0 {
			cfg.Shares = nil
		}
		f.Nodes[id] = NewNode(cfg, f.Now)
		members = append(members, Member{Peer: id, Cores: int32(cfg.Cores), Has: cfg.Has, Labels: cfg.Labels})
	}
	for _, id := range f.Order {
		f.Step(id, Members{List: members})
	}
	licences := func(n int) task.Resources {
		return task.Resources{Named: []task.Need{{Name: "licence", Amount: task.Count(n)}}}
	}
	needs := []task.Resources{licences(1), licences(2), {Memory: 3 << 30}, {Memory: 1 << 30}}
	f.kinds = []Terms{{Name: "p", Kind: task.KindProc}}
	for range 1 + rng.IntN(3) {
		terms := Terms{Name: "p", Kind: task.KindProc, Needs: needs[rng.IntN(len(needs))], Nice: int8(5 * (rng.IntN(4) / 3))}
		terms.Where.Local = seed%3 > 0
		if seed%5 == 2 { // two lines for one job
			terms.Needs.Memory = int64(1+rng.IntN(3)) << 30
		}
		if seed%5 == 4 && rng.IntN(2) == 0 {
			terms.Nice, terms.Yield = fair.NiceMax, task.YieldRequeue
		}
		f.kinds = append(f.kinds, terms, terms)
	}
	return f
}

// TestCohortsInLinesChangeNoDecision is like TestCohortsChangeNoDecision for jobs that are set aside beside free cores.
func TestCohortsInLinesChangeNoDecision(t *testing.T) {
	seeds := []uint64{41, 43} // in these, a wide task and an older account set one job apart from its equals
	for seed := range uint64(steady.Rounds(6, 150)) {
		if !slices.Contains(seeds, seed) {
			seeds = append(seeds, seed)
		}
	}
	for _, seed := range seeds {
		with, without := newLineFlood(t, seed), newLineFlood(t, seed)
		for _, c := range without.Nodes {
			c.DisableCohorts()
			c.State.Config.Check = false
		}
		for k := range floodActions {
			got, gotAlarms := with.act()
			want, wantAlarms := without.act()
			if !reflect.DeepEqual(got, want) || !slices.Equal(gotAlarms, wantAlarms) {
				t.Errorf("seed %d, action %d: cohorts change a decision:\n%+v, alarms %v\nwithout them:\n%+v, alarms %v", seed, k, got, gotAlarms, want, wantAlarms)
				break
			}
		}
	}
}
