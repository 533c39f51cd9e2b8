//go:build system && linux

// Package racks measures the promises about topology and fairness on real nodes in network namespaces. "make
// racks" runs it; it needs Linux, root, ip and iptables; a skipped test names what is missing.
//
// # Racks
//
// Nine nodes in three racks, one core each. Nodes on one kernel would take each other for one machine, so each
// gets a boot ID of its own, and the labels rack and zone set the distances. In every rack one node has work,
// in each rack a different amount; each task has an argument of 64 KiB and a result of 4 KiB. iptables counts
// the traffic between racks, including gossip and leases. For comparison, nodes with labels that put all of
// them into one rack do the same work: then all peers are equally near, and a thief chooses its victim at
// random.
//
// At least 4 MB have to cross, because one rack has more work than another. Most of the rest crosses in the first
// second, while the job that started first has the whole cluster.
//
// # Shares
//
// A home with one task, and an owner with forty, run beside a home with a thousand. Each call records its start
// time and its node, so the test checks the order of the starts; the times in the log are for people.
//
// Three rounds: one task of n1 waits 49 to 53 ms (3 to 6 of the thousand of n0 begin before), or 0.8 to 1.5 s if it may not run on
// n1 (96 to 195 before). The last of n2's forty, which may run only there, waits 1.8 to 2.2 s, their mean 1.0 to 1.2 s. The mean of
// n0's thousand is 3.9 to 4.1 s.
package racks

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// roundsVariable names the environment variable that sets the number of rounds.
const roundsVariable = "FILCH_RACKS"

// perRound bounds a round.
const perRound = 3 * time.Minute

func roundsOf(t *testing.T) int {
	rounds, _ := strconv.Atoi(os.Getenv(roundsVariable))
	steady.OnRequest(t, rounds > 0, "make racks")
	return rounds
}

const (
	racks, perRack = 3, 3
	payload        = 64 << 10
	result         = 4 << 10
	takes          = 60 * time.Millisecond
)

// tasksOf returns the number of tasks of the home in a rack. That is always enough work for the load news to
// spread meanwhile.
func tasksOf(rack int) int { return 600 + 60*rack }

// fewerAcross is the factor by which the traffic between racks has to be lower than with random victims.
const fewerAcross = 3

// TestRealNodesStealNearFirst compares the traffic between racks of nodes with labels and of the same nodes
// without information about racks.
func TestRealNodesStealNearFirst(t *testing.T) {
	rounds := roundsOf(t)
	spaces.Isolated(t, time.Duration(rounds+1)*perRound, func(t *testing.T, programs []string) {
		var near, blind int64
		for k := range rounds {
			n, took := across(t, programs[0], 2*k, false)
			b, tookBlind := across(t, programs[0], 2*k+1, true)
			near, blind = near+n, blind+b
			t.Logf("round %d: across racks %.2f MB in %v; by chance %.2f MB in %v: %.1f times as much", k,
				float64(n)/1e6, took.Round(time.Millisecond), float64(b)/1e6, tookBlind.Round(time.Millisecond), float64(b)/float64(n))
		}
		t.Logf("in all: across racks %.2f MB, by chance %.2f MB: %.1f times as much", float64(near)/1e6, float64(blind)/1e6, float64(blind)/float64(near))
		if blind < fewerAcross*near {
			t.Errorf("%d bytes cross racks, and %d by chance, not %d times as many", near, blind, fewerAcross)
		}
	}, "../../nodes/program")
}

// across has new nodes do the work, and counts the bytes between racks.
func across(t *testing.T, program string, run int, blind bool) (bytes int64, took time.Duration) {
	var all []*nodes.Process
	join := ""
	rackOf := func(p *nodes.Process) int {
		for i := range all {
			if all[i] == p {
				return i / perRack
			}
		}
		panic("not one of these")
	}
	for i := range racks * perRack {
		rack := fmt.Sprint("r", i/perRack)
		if blind {
			rack = "all"
		}
		p := nodes.Add(t, run*racks*perRack+i, nodes.OwnMachine(t, program, "--workers", "1", "--label", "zone=z", "--label", "rack="+rack)...)
		join = p.Start(t, join)
		defer p.Kill()
		all = append(all, p)
	}
	nodes.Assemble(t, all, func(a, b *nodes.Process) string {
		if blind || rackOf(a) == rackOf(b) {
			return "rack"
		}
		return "zone"
	})
	for _, p := range all {
		for _, o := range all {
			if rackOf(p) != rackOf(o) {
				spaces.In(t, p.Space, "iptables -A INPUT -s "+o.Addr) // the rule only counts
			}
		}
	}
	begun := time.Now()
	var replies []<-chan nodes.Reply
	for rack := range racks {
		q := nodes.Request{Payload: payload, Result: result}
		for range tasksOf(rack) {
			q.Takes = append(q.Takes, takes)
		}
		replies = append(replies, all[rack*perRack].Ask(t, q))
	}
	ran := make([][racks]int, racks) // by home and the rack that ran it
	for rack, reply := range replies {
		for _, e := range exact(t, reply, tasksOf(rack)).Ends {
			for _, p := range all {
				if p.Name == e.Value.Node {
					ran[rack][rackOf(p)]++
				}
			}
		}
	}
	took = time.Since(begun)
	for _, p := range all {
		bytes += counted(t, p)
	}
	t.Logf("blind %v: tasks by home's rack and rack that ran them %v", blind, ran)
	return bytes, took
}

// counted returns the sum of the bytes that the rules of a namespace have counted.
func counted(t *testing.T, p *nodes.Process) (sum int64) {
	t.Helper()
	out, err := p.In("iptables", "-nvxL", "INPUT").Output()
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(strings.TrimSpace(string(out)), "\n") {
		if fields := strings.Fields(line); i > 1 && len(fields) > 1 {
			n, err := strconv.ParseInt(fields[1], 10, 64)
			if err != nil {
				t.Fatalf("%q: %v", line, err)
			}
			sum += n
		}
	}
	return sum
}

// exact waits for a reply and checks that each of n calls has one right result.
func exact(t *testing.T, reply <-chan nodes.Reply, n int) nodes.Reply {
	t.Helper()
	var r nodes.Reply
	select {
	case r = <-reply:
	case <-time.After(perRound):
		t.Fatal("the calls do not return")
	}
	seen := make([]int, n)
	for _, e := range r.Ends {
		if seen[e.Index]++; e.Error != "" || e.Value.Sum != nodes.Sum(e.Index) {
			t.Errorf("call %d returned %+v", e.Index, e)
		}
	}
	for i, c := range seen {
		if c != 1 {
			t.Errorf("call %d returned %d times; %s", i, c, r.Error)
		}
	}
	return r
}

// TestRealNodesShare: the single task of one home, and an owner's own tasks, do not wait behind a thousand
// tasks of another home.
func TestRealNodesShare(t *testing.T) {
	rounds := roundsOf(t)
	spaces.Isolated(t, time.Duration(rounds+1)*perRound, func(t *testing.T, programs []string) {
		for k := range rounds {
			shares(t, programs[0], k)
		}
	}, "../../nodes/program")
}

const (
	shareNodes = 4
	workers    = 2
	manyTasks  = 1000
	ownTasks   = 40
)

// shares has a home with a thousand tasks keep all nodes busy, and checks when the tasks of others begin. The
// bounds are loose: n1's task is next on a core of its own node; another node asks for a task that n1 may not
// run within about a second of work; n2's own tasks get at least about half of its cores.
func shares(t *testing.T, program string, run int) {
	var all []*nodes.Process
	join := ""
	for i := range shareNodes {
		p := nodes.Add(t, run*shareNodes+i, program, "--workers", strconv.Itoa(workers))
		join = p.Start(t, join)
		defer p.Kill()
		all = append(all, p)
	}
	nodes.Assemble(t, all, nil)
	dir := t.TempDir()
	request := func(n int) nodes.Request {
		return nodes.Request{Takes: slices.Repeat([]time.Duration{takes}, n)}
	}
	q := request(manyTasks)
	q.Dir = dir
	manyReply := all[0].Ask(t, q)
	begun(t, dir, 100) // by now all nodes have work
	one := finish(t, all[1].Ask(t, request(1)), 1)
	begun(t, dir, 200)
	q = request(1)
	q.Avoid = []string{all[1].Name}
	away := finish(t, all[1].Ask(t, q), 1)
	begun(t, dir, 300)
	q = request(ownTasks)
	q.Local = true
	own := finish(t, all[2].Ask(t, q), ownTasks)
	many := finish(t, manyReply, manyTasks)
	for _, b := range []struct {
		name      string
		of        bag
		all, here int // how many of the other home's tasks may begin before the last of these, on all nodes and on its own
	}{
		{"1000 tasks of n0", many, manyTasks, manyTasks},
		{"1 task of n1", one, 2 * shareNodes * workers, 2 * workers},
		{"1 task of n1, not there", away, manyTasks / 2, manyTasks / 4},
		{"40 tasks of n2, there", own, manyTasks / 2, ownTasks + 4*workers},
	} {
		first, mean, last := b.of.waits()
		all, here := many.between(b.of, ""), many.between(b.of, b.of.ends[0].Value.Node)
		t.Logf("%-23s first begin after %v, mean %v, last %v; before that began %d of n0's, %d of them on that node", b.name, first, mean, last, all, here)
		if all > b.all || here > b.here {
			t.Errorf("%s: %d of another home's began before, %d of them on that node; at most %d and %d may", b.name, all, here, b.all, b.here)
		}
	}
}

// A bag is the result of a request, by begin.
type bag struct {
	submitted time.Time
	ends      []nodes.End
}

func finish(t *testing.T, reply <-chan nodes.Reply, n int) bag {
	t.Helper()
	r := exact(t, reply, n)
	slices.SortFunc(r.Ends, func(a, b nodes.End) int { return a.Value.Begun.Compare(b.Value.Begun) })
	return bag{r.Submitted, r.Ends}
}

func (b bag) waits() (first, mean, last time.Duration) {
	var sum time.Duration
	for _, e := range b.ends {
		sum += e.Value.Begun.Sub(b.submitted)
	}
	wait := func(k int) time.Duration { return b.ends[k].Value.Begun.Sub(b.submitted).Round(time.Millisecond) }
	return wait(0), (sum / time.Duration(len(b.ends))).Round(time.Millisecond), wait(len(b.ends) - 1)
}

// between counts the tasks of b that began while another bag waited, on a node or on any.
func (b bag) between(other bag, node string) (n int) {
	last := other.ends[len(other.ends)-1].Value.Begun
	for _, e := range b.ends {
		if at := e.Value.Begun; at.After(other.submitted) && at.Before(last) && (node == "" || e.Value.Node == node) {
			n++
		}
	}
	return n
}

// begun waits until n calls have recorded their start.
func begun(t *testing.T, dir string, n int) {
	t.Helper()
	for late := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) { // there is no event for it
		b, _ := os.ReadFile(filepath.Join(dir, "called"))
		if strings.Count(string(b), "\n") >= n {
			return
		}
		if time.Now().After(late) {
			t.Fatalf("less than %d calls have begun", n)
		}
	}
}
