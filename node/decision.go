package node

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/cost"
)

// A Decision says where a task should go, and what that rests on. It costs no allocation; what people want to read is made
// by Explain.
type Decision struct {
	ID     DecisionID
	Target string // the peer ID of the node; "": no node may run it
	Local  bool   // the target is this node
	// Confidence is how likely it is that the task usually ends sooner at the target than at the best of the others, 0 to 1.
	Confidence float64
	// Margin is by how much the target's 90th percentile is better than that of the best of the others. It is negative
	// where staying, or a trial, was preferred.
	Margin time.Duration
	// Reason is why, in some words.
	Reason string
	// Expires is when to decide anew: what it rests on is old then. A Decision may be followed until then.
	Expires time.Time
	// Candidates are all nodes, the best first, then those that are none, each with why. Explain fills it.
	Candidates []Estimate

	decider *decider
	at      time.Duration
	ask     cost.Ask
	chosen  cost.Estimate
}

// A DecisionID names a decision of one node's life.
type DecisionID uint64

// String is such as "d42".
func (id DecisionID) String() string { return "d" + strconv.FormatUint(uint64(id), 10) }

// A Dist is how long something takes: half of the time at most P50, nine times of ten at most P90.
type Dist struct{ P50, P90 time.Duration }

// An Estimate is what is expected of a node, from the decision to the outcome.
type Estimate struct {
	Node     string // peer ID
	Name     string // for people
	Total    Dist
	Queue    Dist // until a core is free, including the delay that overdue calls suggest
	Transfer Dist // of the task and its input
	Cold     Dist // what the first time there takes more
	Exec     Dist // the run
	Return   Dist // of the outcome
	// StateAge is how old the news of its load are; −1: there are none.
	StateAge time.Duration
	Samples  int    // of this function there; old ones count less
	Rejected string // why it is no candidate; "": it is one
}

func dist(d cost.Dist) Dist { return Dist{d.P50(), d.P90()} }

// Expired reports whether the decision is too old to be followed.
func (d *Decision) Expired() bool { return time.Now().After(d.Expires) }

// Placeable reports whether there is a node that may run the task.
func (d *Decision) Placeable() bool { return d.Target != "" }

// Explain fills Candidates with what is expected of every node now, and tells the whole for people: the reason and a
// table, a line per node. It may be called as long as the node runs.
func (d *Decision) Explain() string {
	v := d.view()
	return v.Text()
}

// view fills Candidates and is the decision as the control API tells it.
func (d *Decision) view() control.Decision {
	if d.decider != nil && d.Candidates == nil {
		d.Candidates = d.decider.estimates(&d.ask, d.at, &d.chosen)
	}
	v := control.Decision{
		ID: d.ID.String(), NodeID: d.Target, Local: d.Local, Placeable: d.Placeable(), Runs: strings.TrimSuffix(d.ask.Function, call.ExactMark), Kind: string(d.ask.Kind), InBytes: d.ask.In,
		Confidence: d.Confidence, MarginSeconds: d.Margin.Seconds(), Reason: d.Reason, Expires: d.Expires, Candidates: []control.Candidate{},
	}
	for k := range d.Candidates {
		e := &d.Candidates[k]
		if e.Node == d.Target {
			v.Node = e.Name
		}
		c := control.Candidate{
			Name: e.Name, ID: e.Node, Rejected: e.Rejected, Samples: e.Samples, Total: controlDist(e.Total), Queue: controlDist(e.Queue), Transfer: controlDist(e.Transfer),
			Cold: controlDist(e.Cold), Run: controlDist(e.Exec), Return: controlDist(e.Return),
		}
		if e.StateAge >= 0 {
			age := e.StateAge.Seconds()
			c.AgeSeconds = &age
		}
		v.Candidates = append(v.Candidates, c)
	}
	return v
}

func controlDist(d Dist) control.Dist {
	return control.Dist{P50Seconds: d.P50.Seconds(), P90Seconds: d.P90.Seconds()}
}

// A Spec is a task for which Node.Decide looks for a place: a function or a command. Of Common, what says where
// a task may run and what it needs counts.
type Spec struct {
	Common
	Function string   // the name under which it is registered, with its version if it has one
	Command  *Command // instead of a function
	InBytes  int64    // that would travel with it: of a function, its encoded argument
	OutBytes int64    // that would come back; negative: as many as usual
	// Takes is what it takes on a usual core, in the caller's opinion; 0: none. What was seen goes over it.
	Takes time.Duration
	// Deadline is how soon the outcome has to be here, from now. 0: that of the context, if it has one.
	Deadline time.Duration
	// Zones are the values of the label "zone" that a node must have, one of them: the data must not leave them. Nil: anywhere. This
	// node has to be in them, too, if the task is to run here.
	Zones []string
	// Energy is how many seconds of waiting it is worth to save this machine a second of a core at work, as on
	// a battery. 0: none.
	Energy float64
}

// costAsk puts a Spec into the words of the cost model, or says what is wrong with it.
func (n *Node) costAsk(ctx context.Context, s *Spec) (a cost.Ask, err error) {
	a = cost.Ask{
		Function: s.Function, Kind: task.KindFunc, In: s.InBytes, Out: s.OutBytes, Hint: s.Takes, Deadline: s.Deadline,
		Zones: s.Zones, Energy: s.Energy,
	}
	switch {
	case (s.Function == "") == (s.Command == nil):
		return a, errors.New("a placement decision needs either a function or a command, but not both")
	case s.InBytes < 0 || s.Takes < 0 || s.Deadline < 0 || !(s.Energy >= 0 && s.Energy <= maxEnergy):
		return a, fmt.Errorf("the input size, run time and deadline must not be negative, and the energy weight must be between 0 and %v", float64(maxEnergy))
	case len(s.Zones) > fit.MaxNamed:
		return a, fmt.Errorf("the request lists too many zones: %d (the limit is %d)", len(s.Zones), fit.MaxNamed)
	}
	if s.Command != nil {
		a.Function, a.Kind = programName(*s.Command), task.KindProc
	} else {
		if exact := s.Function + call.ExactMark; n.functions.Lookup(exact) != nil {
			a.Function = exact // that is how this node calls it
		}
		a.Hash, a.NotHere = core.FunctionHash(a.Function), n.functions.Lookup(a.Function) == nil
	}
	t, err := n.terms(&s.Common)
	if err != nil {
		return a, err
	}
	a.Needs, a.Local, a.Require = t.Needs, t.Where.Local, t.Where.Require
	a.On, a.Avoid = idStrings(t.Where.On), idStrings(t.Where.Avoid)
	if at, ok := ctx.Deadline(); ok && a.Deadline == 0 {
		a.Deadline = max(time.Until(at), 1)
	}
	return a, context.Cause(ctx)
}

// maxEnergy bounds Spec.Energy: a second of a core is not worth a quarter of an hour of waiting.
const maxEnergy = 1000

func idStrings(list []core.PeerID) []string {
	if len(list) == 0 {
		return nil
	}
	plain := make([]string, len(list))
	for k, p := range list {
		plain[k] = string(p)
	}
	return plain
}
