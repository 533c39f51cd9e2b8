package sim

import (
	"cmp"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/steal/core"
)

var (
	flagNodes = flag.Int("nodes", 0, "how many nodes the tests of scale have; 0: a hundred, and small loads")
	flagTasks = flag.Uint64("tasks", 1_000_000, "how many tasks a bag has with -nodes")
	flagCase  = flag.String("case", "", "only the case of this name")
)

// atScale makes a cluster of the usual shape.
func atScale(nodes int) scaleConfig {
	racks := 25
	if nodes < 1000 {
		racks = 4 // so that there is more than one zone
	}
	return scaleConfig{nodes: nodes, cores: 4, nodesPerRack: 40, racksPerZone: racks, argBytes: 256, resultBytes: 64, seed: 1}
}

// settled is the time in which the nodes place their standing offers.
const settled = 20 * time.Second

// TestScale: a bag and a tree start on one node. Every task is committed once, and the whole takes not much
// longer than its core time divided by all cores. The log has the figures.
func TestScale(t *testing.T) {
	nodes, tasks := *flagNodes, *flagTasks
	if nodes == 0 {
		t.Parallel()
		nodes, tasks = 100, 10_000
	}
	for _, c := range []struct {
		name  string
		mean  time.Duration
		tree  bool
		least float64
	}{
		{"bag-1s", time.Second, false, 0.85},
		{"bag-50ms", 50 * time.Millisecond, false, 0.8},
		{"tree-1s", time.Second, true, 0.88},
		{"tree-50ms", 50 * time.Millisecond, true, 0.85},
	} {
		if *flagCase != "" && *flagCase != c.name {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			s := atScale(nodes)
			s.seed = *flagFrom
			s.checkInvariants = nodes <= 100 && tasks <= 1000
			p := newScaleWorld(s)
			home := nodes / 3
			var l *workload
			if c.tree {
				tr := taskTree{meanChildren: 3.6, maxDepth: 8, rootChildren: 100} // 1,070,256 tasks
				if tasks < 100_000 {
					tr.maxDepth = 5
				}
				l = p.addTree(c.name, home, settled, tr, c.mean, 0.5)
			} else {
				l = p.addBag(c.name, home, settled, tasks, c.mean, 0.5)
			}
			begin := time.Now()
			p.run(settled - 1)
			idle := p.scaleStats
			p.scaleStats = scaleStats{submitted: idle.submitted, directHolders: idle.directHolders}
			before := p.nodes[home]
			p.run(24 * time.Hour)
			least := c.least
			switch {
			case nodes == 1000 && tasks == 1_000_000: // the size of the published figures
				least = 0.95
			case *flagNodes != 0:
				least = 0.1 // too few tasks may be given for any number of nodes
			}
			p.judge(t, l, least, &before, time.Since(begin))
		})
	}
}

func (p *scaleWorld) judge(t *testing.T, l *workload, least float64, before *scaleNode, wall time.Duration) {
	t.Helper()
	if p.violation != "" {
		t.Fatal(p.violation)
	}
	took := p.now - l.submittedAt
	sum, longest, n := l.totalWork()
	cores := len(p.nodes) * p.cores
	ideal := max(sum/time.Duration(cores), longest) + 2*latency[levelRemote]
	if p.uncommitted > 0 || p.tasks < n {
		t.Errorf("%d of %d tasks are not committed, %d there should be", p.uncommitted, p.tasks, n)
	}
	if twice := p.tasks - n; twice > 0 { // children are part of their parent's attempt, and the slowest parents had two
		t.Logf("%d tasks were spawned a second time, by second attempts at their parents", twice)
	}
	home := &p.nodes[l.home]
	total := uint64(0)
	text := ""
	for k, c := range p.frames {
		total += c
		if c > 0 {
			text += fmt.Sprintf(" %s %d", messageNames[k], c)
		}
	}
	got := float64(ideal) / float64(took)
	t.Logf("%s, %d nodes: %v, bound %v (work %v, chain %v): %.3f", l.name, len(p.nodes), took.Round(time.Millisecond), ideal.Round(time.Millisecond), (sum / time.Duration(cores)).Round(time.Millisecond), longest.Round(time.Millisecond), got)
	g := l.listScheduleTime(cores)
	t.Logf("  greedy without latency %v (%.3f of the bound): %.3f of it", g.Round(time.Millisecond), float64(ideal)/float64(g), float64(g)/float64(took))
	t.Logf("  half of the cores busy after %v, 90%% after %v, 99%% after %v; until %v, %v, %v", since(p.firstBusyAt[0], l), since(p.firstBusyAt[1], l), since(p.firstBusyAt[2], l),
		since(p.lastBusyAt[0], l), since(p.lastBusyAt[1], l), since(p.lastBusyAt[2], l))
	busiest := time.Duration(0)
	for k := range p.nodes {
		if int32(k) != l.home {
			busiest = max(busiest, p.nodes[k].cpuTime)
		}
	}
	t.Logf("  home: %d peers more than before, %d were granted something; %d frames in, %.0f/s; its loop was busy for %s, the busiest other for %s; dials %d, streams %d",
		home.connCount-before.connCount, len(p.directHolders), home.framesReceived-before.framesReceived, float64(home.framesReceived-before.framesReceived)/took.Seconds(), formatPercent(uint64(home.cpuTime-before.cpuTime), uint64(took)), formatPercent(uint64(busiest), uint64(took)), p.dials, p.streams)
	t.Logf("  %.2f frames a task, %.2f news; away %s;%s", float64(total)/float64(p.tasks), float64(p.datagramsSent)/float64(p.tasks), formatPercent(p.remoteTasks, p.tasks), text)
	t.Logf("  grants by level %v, tasks %v, bytes %v", p.grants[1:], p.stolen[1:], p.bytes[1:])
	t.Logf("  %d steps in %v", p.steps, wall.Round(time.Millisecond))
	if got < least {
		t.Errorf("%.3f of the bound, less than %.2f", got, least)
	}
}

func since(at time.Duration, l *workload) string {
	if at == 0 {
		return "never"
	}
	return (at - l.submittedAt).Round(time.Millisecond).String()
}

// TestNearStealsFirst: there is a home in each rack, some with much and some with little work. The test
// compares the traffic between racks with that of nodes without information about racks, which choose victims
// at random, on the same work.
func TestNearStealsFirst(t *testing.T) {
	t.Parallel()
	run := func(blind bool) *scaleWorld {
		s := atScale(200)
		s.nodesPerRack, s.racksPerZone, s.hideLevels, s.argBytes, s.resultBytes = 20, 5, blind, 64<<10, 4<<10
		p := newScaleWorld(s)
		for rack := range s.nodes / s.nodesPerRack {
			p.addBag("rack", rack*s.nodesPerRack+7, settled, uint64(1200+100*(rack%3)), 300*time.Millisecond, 0.5)
		}
		p.run(24 * time.Hour)
		if p.violation != "" {
			t.Fatal(p.violation)
		}
		t.Logf("blind %v: %v; grants by level %v, tasks %v, bytes %v", blind, p.now-settled, p.grants[1:], p.stolen[1:], p.bytes[1:])
		return p
	}
	crossed := func(p *scaleWorld) float64 { return float64(p.bytes[levelZone] + p.bytes[levelRemote]) }
	near, blind := run(false), run(true)
	ratio := crossed(blind) / crossed(near)
	t.Logf("bytes across racks fall by %.1f", ratio)
	if ratio < 3 {
		t.Errorf("bytes across racks fall by %.1f against a random choice, less than 3", ratio)
	}
	if near.now > blind.now*11/10 {
		t.Errorf("near steals take %v, random ones %v", near.now-settled, blind.now-settled)
	}
}

// TestShares: one task of one home beside a thousand of another's, and an owner's own tasks on a node that is
// full of its peers' work.
func TestShares(t *testing.T) {
	p := newScaleWorld(atScale(20))
	many := p.addBag("many", 3, settled, 1000, time.Second, 0.5)
	one := p.addBag("one", 11, settled+3*time.Second, 1, time.Second, 0.5)
	own := p.addBag("own", 16, settled+4*time.Second, 40, time.Second, 0.5)
	p.run(24 * time.Hour)
	if p.violation != "" {
		t.Fatal(p.violation)
	}
	for _, l := range []*workload{many, one, own} {
		t.Logf("%-4s of %4d: first start after %v, mean wait %v, over after %v", l.name, l.n, l.firstStartDelay.Round(time.Millisecond),
			(l.totalWait / time.Duration(l.starts)).Round(time.Millisecond), (l.finishedAt - l.submittedAt).Round(time.Millisecond))
	}
	if one.firstStartDelay > 3*time.Second {
		t.Errorf("the only task of a home waited for %v behind a thousand of another's", one.firstStartDelay)
	}
	if most := 4 * time.Second; own.firstStartDelay > most {
		t.Errorf("an owner's own tasks waited for %v behind its peers'", own.firstStartDelay)
	}
}

// TestScaleOfAJobForEachNode: every node starts its own task exactly once.
func TestScaleOfAJobForEachNode(t *testing.T) {
	if *flagCase != "" && *flagCase != "each" {
		return
	}
	nodes := cmp.Or(*flagNodes, 100)
	p := newScaleWorld(atScale(nodes))
	l := p.addBag("each", nodes/3, settled, uint64(nodes), 10*time.Millisecond, 0)
	l.isCommand = true
	for k := range p.nodes {
		l.each = append(l.each, core.NodeTasks{Node: p.nodes[k].id, End: uint64(k + 1)})
	}
	p.run(settled + 5*time.Second)
	if p.violation != "" || l.starts != l.n || l.committed != l.n {
		t.Fatalf("of %d tasks, %d have started and %d have ended %s", l.n, l.starts, l.committed, p.violation)
	}
	t.Logf("%d nodes: the job takes %v", nodes, p.now-l.submittedAt)
}
