package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A CallOption says how, or where, a call runs.
type CallOption func(*callOptions)

type callOptions struct {
	Common
	timeout     time.Duration
	inFlight    int
	zones       []string
	energy      float64
	asTheyEnd   bool
	hasWeight   bool   // by Weight
	target      string // peer ID of the node that a decision chose, which is advice; "": none
	durableName string
	noWait      bool // or not at all: TryGo

	decision    *Decision // that follow comes from
	offload     bool
	onPlacement func(Placement)
	encoded     []byte                       // the argument, if Offload has encoded it already
	onSettle    func(node string, err error) // called just before a call that has begun ends; must not block

	// Of After: where the argument lies, and what brings it here; and the key under which a large result may stay where it is made.
	argRef    retainedRef
	fetchArg  func(context.Context) (any, error)
	resultKey retainedKey
	step      stepOptions

	firstBackoff time.Duration
	maxBackoff   time.Duration // rest
}

// Timeout bounds how long a call may take from now on, queueing included. The deadline travels with the call, and ends its
// children, too. Not positive: no bound.
func Timeout(d time.Duration) CallOption { return func(o *callOptions) { o.timeout = d } }

// Retries has a function that fails tried again up to n times, elsewhere if that is possible. A panic is a failure, too. That a
// node is lost is none, and costs none. An error that the function returns as Permanent is not tried again. Without Backoff, attempts follow each other at once.
func Retries(n int) CallOption { return func(o *callOptions) { o.Retries = n } }

// Backoff has a call that Retries tries again pause before: for about first after the first failure, twice as long after each further one, and never
// longer than about longest. Without Retries it has no effect. Each pause is up to a quarter shorter or longer, so that calls that failed together do not come back together. It holds no core, but counts as
// under way: a Map of many calls that pause should have AsTheyEnd and a larger MaxInFlight.
func Backoff(first, longest time.Duration) CallOption {
	return func(o *callOptions) { o.firstBackoff, o.maxBackoff = first, longest }
}

// Require names labels that a node must have to run the call, "key=value" each.
func Require(labels ...string) CallOption {
	return func(o *callOptions) { o.Where.Require = append(o.Where.Require, labels...) }
}

// At has the call run at one of these nodes only, by name or peer ID.
func At(nodes ...string) CallOption {
	return func(o *callOptions) { o.Where.On = append(o.Where.On, nodes...) }
}

// Avoid keeps the call away from nodes, by name or peer ID, and from those with a label, "key=value".
func Avoid(nodes ...string) CallOption {
	return func(o *callOptions) { o.Where.Avoid = append(o.Where.Avoid, nodes...) }
}

// Local keeps the call on the node that it is given to.
func Local() CallOption { return func(o *callOptions) { o.Where.Local = true } }

// Weight is the nice value of the call among others of its node, from -20 to 19: each step is worth a factor of 1.25. Children
// have that of their parent unless they are given another.
func Weight(nice int) CallOption { return func(o *callOptions) { o.Nice, o.hasWeight = nice, true } }

// Cores is how many cores the function holds while it runs; 0 is one.
func Cores(n int) CallOption { return func(o *callOptions) { o.Cores = n } }

// Memory is how many bytes the function may use; nodes with less do not run it.
func Memory(bytes int64) CallOption { return func(o *callOptions) { o.Memory = bytes } }

// Prefer names labels, "key=value" each, of nodes that get the call first: if none takes it within a second, any may.
func Prefer(labels ...string) CallOption {
	return func(o *callOptions) { o.Common.Prefer = append(o.Common.Prefer, labels...) }
}

// Spread spreads calls over the values of a label, such as "rack", as far as there is room.
func Spread(key string) CallOption { return func(o *callOptions) { o.Common.Spread = key } }

// Rate bounds how many calls of the function with the same options start in a time, everywhere together: "5/s", "100/m", "10/h".
func Rate(most string) CallOption { return func(o *callOptions) { o.Common.Rate = most } }

// Need says what the function holds while it runs, NAME=AMOUNT each, as Common.Needs: "gpu=1". Only nodes that have it run the function.
func Need(needs ...string) CallOption {
	return func(o *callOptions) { o.Needs = append(o.Needs, needs...) }
}

// As names the tenant that the call runs for, a path such as "lab/vision". It has that tenant's share on each node (Config.Shares).
func As(tenant string) CallOption { return func(o *callOptions) { o.Common.As = tenant } }

// MaxInFlight bounds how many calls are under way at once, from 1 to 65,536. For a Map these are its own, by default 1,024: so much of it is in memory. Of a
// MapSlice so many run at once. For Call, Go and TryGo they are all that are made by way of the node, from outside of functions, of the same function and with the same bound.
func MaxInFlight(n int) CallOption { return func(o *callOptions) { o.inFlight = n } }

// withoutWaiting is for TryGo.
func withoutWaiting(o *callOptions) { o.noWait = true }

// withoutInFlightLimit is for the calls of a Map, which counts them itself.
func withoutInFlightLimit(o *callOptions) { o.inFlight = 0 }

// AsTheyEnd has Map yield outcomes as calls end, instead of in the order of the inputs.
func AsTheyEnd() CallOption { return func(o *callOptions) { o.asTheyEnd = true } }

const (
	defaultInFlight = 1024
	maxInFlight     = 1 << 16
)

func applyOptions(list []CallOption) (o callOptions, err error) {
	for _, set := range list {
		if set != nil {
			set(&o)
		}
	}
	switch {
	case o.inFlight < 0 || o.inFlight > maxInFlight:
		return o, fmt.Errorf("max in flight: %d is not between 1 and %d", o.inFlight, maxInFlight)
	case o.firstBackoff < 0 || o.maxBackoff < o.firstBackoff:
		return o, fmt.Errorf("the retry backoff from %v to %v is invalid: the first delay must be between 0 and the longest delay", o.firstBackoff, o.maxBackoff)
	}
	return o, o.checkOffload()
}

// options are those of a call, behind those of the function.
func (d *definition[A, R]) options(list []CallOption) (callOptions, error) {
	if len(d.defaultOptions) > 0 {
		list = slices.Concat(d.defaultOptions, list)
	}
	return applyOptions(list)
}

// restrictsNodes reports whether not every member may run a job's tasks.
func restrictsNodes(w *core.Where) bool { return len(w.Require)+len(w.On)+len(w.Avoid) > 0 || w.Local }

// terms are what a call of a function is leased by.
func (o *callOptions) terms(n *Node, wire string) (core.Terms, error) {
	t, err := n.terms(&o.Common)
	if err != nil {
		return t, err
	}
	t.Name, t.Rest, t.LongestRest, t.Near = wire, o.firstBackoff, o.maxBackoff, core.PeerID(o.argRef.node)
	if err := n.restrictToZones(&t, o.zones); err != nil {
		return t, err
	}
	if err := n.checkCallTerms(wire, &t); err != nil {
		return t, err
	}
	if !restrictsNodes(&t.Where) && t.Needs.Equal(&task.Resources{}) {
		return t, nil // this node runs it
	}
	return t, n.checkCapable(&t)
}
