//go:build system && linux

package chaos

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
)

// A fault begins some time after the job, or in a siege after the fault before, and ends some time later.
type fault struct {
	at, lasts time.Duration
	kind      kind
	a, b      int // members; b counts for apart and oneWay
}

// others stands for all other members, as the b of a fault.
const others = -1

type kind int

const (
	killed    kind = iota // -9, and restarted
	renewed               // killed, and restarted without its disk: another machine of that name
	restarted             // ended in good order, and restarted
	frozen                // SIGSTOP, SIGCONT of the node alone
	asleep                // all processes of its machine stand still
	unplugged             // the machine's network device is down
	apart                 // a and b cannot reach each other
	oneWay                // a gets no packets from b
	abandons              // filch run itself is killed; no process of the job may be left
	kinds
	middle = kinds     // a is killed as soon as it has granted tasks of another home, and restarted
	atWork = kinds + 1 // a is killed as soon as it runs a long task, and restarted
)

func (k kind) String() string {
	return [...]string{"killed", "killed and renewed", "restarted", "frozen", "asleep", "unplugged", "apart", "one way", "abandoned", "killed in the middle", "killed at work"}[k]
}

// ends reports whether the fault ends the node's process.
func (k kind) ends() bool { return k <= restarted || k == middle || k == atWork }

// ofOne reports whether the fault is one of a member, which has at most one in a round.
func (k kind) ofOne() bool { return k < apart }

func (f fault) String() string {
	members := fmt.Sprint("n", f.a)
	if (f.kind == apart || f.kind == oneWay) && f.b != others {
		members += fmt.Sprint(" and n", f.b)
	}
	return fmt.Sprintf("%v %s after %v for %v", f.kind, members, f.at.Round(time.Millisecond), f.lasts.Round(time.Millisecond))
}

// begin begins a fault. The caller calls end once.
func (r *rig) begin(t *testing.T, f fault) (end func()) {
	r.count(f.kind.String(), 1)
	m := r.members[f.a]
	switch f.kind {
	case frozen:
		m.Signal(t, syscall.SIGSTOP)
		return func() { m.Signal(t, syscall.SIGCONT) }
	case asleep:
		return r.sleep(t, m)
	case unplugged:
		spaces.In(t, m.Space, "ip link set eth0 down")
		return func() { spaces.In(t, m.Space, "ip link set eth0 up") }
	case apart, oneWay:
		return r.cut(t, f)
	}
	return r.end(t, f)
}

// end ends the process of a member. The returned function starts it again, and fails if processes below it have outlived it.
func (r *rig) end(t *testing.T, f fault) (restart func()) {
	m := r.members[f.a]
	r.ends(f.a)
	var below []string
	if f.kind == restarted {
		below = m.Stop()
	} else {
		below = m.Kill()
	}
	late := time.Now().Add(lapse)
	r.count("processes below ended nodes", len(below))
	return func() {
		if f.kind == renewed {
			if err := os.RemoveAll(m.Dir()); err != nil {
				t.Error(err)
			}
		}
		r.start(t, f.a)
		for len(nodes.Alive(below)) > 0 { // they are not this process's children, so it cannot wait for them
			if time.Now().After(late) {
				t.Errorf("%s was %v, and of its %d processes are left: %v", m.Name, f.kind, len(below), nodes.Alive(below))
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

// cut drops packets between members.
func (r *rig) cut(t *testing.T, f fault) (mend func()) {
	a := r.members[f.a]
	all := func(change func(to, from *nodes.Process)) {
		for i, b := range r.members {
			if i == f.a || f.b != others && i != f.b {
				continue
			}
			if change(a, b); f.kind == apart {
				change(b, a)
			}
		}
	}
	all(func(to, from *nodes.Process) { to.Cut(t, from) })
	return func() { all(func(to, from *nodes.Process) { to.Mend(t, from) }) }
}

// A nap is the time in which a machine stood still.
type nap struct {
	machine    string
	begin, end time.Time
}

// grace bounds the life of a command after a nap: its supervisor has to run and read the clock.
const grace = 3 * time.Second

// sleep stops all processes of a member's machine, a "filch run" there included.
func (r *rig) sleep(t *testing.T, m *nodes.Process) (wake func()) {
	n := nap{machine: machineOf(t, m), begin: time.Now()}
	stopped := make(map[int]bool)
	for more := true; more; { // some may have started others meanwhile
		more = false
		out, err := exec.Command("ip", "netns", "pids", m.Space).Output()
		if err != nil {
			t.Error(err)
		}
		for _, f := range strings.Fields(string(out)) {
			if pid, _ := strconv.Atoi(f); !stopped[pid] && syscall.Kill(pid, syscall.SIGSTOP) == nil {
				stopped[pid], more = true, true
			}
		}
	}
	return func() {
		for pid := range stopped {
			_ = syscall.Kill(pid, syscall.SIGCONT) // one that was killed meanwhile needs none
		}
		n.end = time.Now()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.naps = append(r.naps, n)
	}
}

// machineOf returns what processes on a member's machine call it.
func machineOf(t *testing.T, m *nodes.Process) string {
	var is syscall.Stat_t
	if err := syscall.Stat("/run/netns/"+m.Space, &is); err != nil {
		t.Error(err)
	}
	return fmt.Sprintf("net:[%d]", is.Ino)
}

// excused reports whether a second copy of a command began while the machine of the first one stood still, or shortly after.
func (r *rig) excused(all []event, second event) bool {
	return slices.ContainsFunc(all, func(first event) bool {
		return first.task == second.task && first.what == "began" && slices.ContainsFunc(r.naps, func(n nap) bool {
			return n.machine == first.machine && !second.at.Before(n.begin) && second.at.Before(n.end.Add(grace))
		})
	})
}
