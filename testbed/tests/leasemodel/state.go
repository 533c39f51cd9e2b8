package main

import "fmt"

const maxTasks = 2

// A world is a state that a step is changing.
type world struct {
	*config
	state
	broken    string // the first promise that the step has broken
	isBlocked bool   // the step has met a full channel, and so cannot happen yet
}

func (w *world) breakPromise(format string, args ...any) {
	if w.broken == "" {
		w.broken = fmt.Sprintf(format, args...)
	}
}

// A state has no pointers, so that it can be copied and hashed.
type state struct {
	nodes     [nodeCount]node
	link      [linkCount]link
	table     [maxTasks]task // the home node's table
	subGrants [maxTasks]subGrant
	remaining budget

	isJobLost   bool // a home node without a journal has crashed
	isCancelled bool
	isStopped   bool // the home node has reported that no task of the cancelled job runs
	isInGrace   bool // the home node has restarted less than a lease period ago

	// Only the checks of promises read these sets.
	issued, started [maxTasks]attemptSet
}

// A budget limits the steps that could otherwise repeat for ever.
type budget struct{ faults, cancels, recalls, heartbeats, failures, hedges, reruns uint8 }

type nodeID uint8

const (
	home nodeID = iota
	middle
	leaf
	nodeCount
)

func (n nodeID) String() string { return [...]string{"home", "middle", "leaf"}[n] }

type node struct {
	isAlive, isFrozen bool
	incarnation       uint8 // counts from 1
}

func (s *state) isAlive(n nodeID) bool { return s.nodes[n].isAlive }
func (s *state) canAct(n nodeID) bool  { return s.nodes[n].isAlive && !s.nodes[n].isFrozen }

// An attempt is a number from 1 to maxAttempts, plus 8 if the home node has restarted. The zero value is no attempt.
type attempt uint8

const (
	maxAttempts            = 7
	unknownAttempt attempt = 15 // stands for attempts that no node remembers
)

func newAttempt(incarnation, number uint8) attempt { return attempt((incarnation-1)<<3 | number) }
func (a attempt) incarnation() uint8               { return uint8(a>>3) + 1 }
func (a attempt) String() string                   { return fmt.Sprintf("%d.%d", a.incarnation(), uint8(a&7)) }

type attemptSet uint16

func (s attemptSet) has(a attempt) bool { return s>>a&1 == 1 }
func (s *attemptSet) add(a attempt)     { *s |= 1 << a }
func (s *attemptSet) remove(a attempt)  { *s &^= 1 << a }

// A slot is what a holder knows about a task that it got over one link.
type slot struct {
	claim
	isSuspect     bool // the task may have crashed a node, so the home node must record its start
	hasAskedStart bool
	mayStart      bool
	isDropping    bool // the middle waits for the leaf to drop the task
	isRecalled    bool
	wasRefused    bool // the leaf has handed the task back to the middle
}

func newSlot(p phase, a attempt) slot { return slot{claim: claim{p, a}} }

// A claim is a holder's statement about one task. Hellos and heartbeats carry a claim for each task.
type claim struct {
	phase   phase
	attempt attempt
}

func (c claim) isOf(a attempt) bool { return c.phase != absent && c.attempt == a }

type phase uint8

const (
	absent phase = iota
	unstarted
	running
	suspended // the command waits for a new lease, and is claimed as running
	subGranted
	done // this phase and those after it last until the grantor has recorded them
	failed
	killed
	lost   // the middle has lost the leaf, to which it had granted the task
	goneUp // the leaf now claims the task from the home node
)

func (p phase) String() string {
	return [...]string{"absent", "unstarted", "running", "suspended", "sub-granted", "done", "failed", "killed", "lost", "gone up"}[p]
}

func (p phase) hasEnded() bool       { return p >= done }
func (p phase) hasOutcome() bool     { return p == done || p == failed }
func (p phase) isWorthKeeping() bool { return p == running || p.hasOutcome() }

// A grantMark is the position of a grant on its link.
type grantMark struct{ epoch, number uint8 }

// A subGrant is the middle's record of a task that it has granted to the leaf.
type subGrant struct {
	attempt attempt
	grantMark
}

// A task is an entry of the home node's table.
type task struct {
	status      status
	outcome     outcome
	holds       [2]hold
	lastAttempt uint8
	hasFailed   bool // the task has used its one retry
	isSuspect   bool
	mayRerun    bool // the owner may still discard the committed outcome
	isHomeOnly  bool // the owner has discarded an outcome
	refusedBy   [linkCount]bool
	unaccounted attemptSet // the attempts that were lost without a confirmed end
}

type status uint8

const (
	queued status = iota
	held
	inGrace // a holder from before the home node's restart may have the task
	committed
)

type outcome uint8

const (
	success outcome = iota + 1
	failure
	cancelled
	crashLimit
)

// A hold is the home node's record of an attempt that may be live. The zero value is an unused entry.
type hold struct {
	attempt attempt
	link    linkID
	grantMark
	isSuspect       bool
	isStartRecorded bool
	isKnownStarted  bool
	isInLimbo       bool // the holder has restarted, but its old lease has not expired
}

func (h *hold) isUsed() bool        { return h.attempt != 0 }
func (h *hold) isOn(id linkID) bool { return h.isUsed() && h.link == id }

// findHold returns the last hold that matches, or nil.
func (t *task) findHold(match func(*hold) bool) *hold {
	for k := len(t.holds) - 1; k >= 0; k-- {
		if h := &t.holds[k]; h.isUsed() && match(h) {
			return h
		}
	}
	return nil
}

func (t *task) holdOf(a attempt) *hold {
	return t.findHold(func(h *hold) bool { return h.attempt == a })
}
func (t *task) holdOn(id linkID) *hold { return t.findHold(func(h *hold) bool { return h.link == id }) }
func (t *task) hasHolds() bool         { return t.holds[0].isUsed() || t.holds[1].isUsed() }
func (t *task) hasLiveHold() bool {
	return t.findHold(func(h *hold) bool { return !h.isInLimbo }) != nil
}

// addHold adds a hold, and reports whether there was room for it.
func (t *task) addHold(h hold) bool {
	for k := range t.holds {
		if !t.holds[k].isUsed() {
			t.holds[k] = h
			return true
		}
	}
	return false
}

// requeueIfUnheld must follow the removal of a hold.
func (t *task) requeueIfUnheld() {
	if !t.holds[0].isUsed() {
		t.holds = [2]hold{t.holds[1]}
	}
	if t.status == held && !t.hasHolds() {
		t.status = queued
	}
}
