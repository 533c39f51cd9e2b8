//go:build system

package soak

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// A verb is the way in which a job is started.
type verb int

const (
	verbRun verb = iota
	verbExec
	verbSubmit
	verbPython
	verbGo
)

// A fileMode is the way in which files reach a job's commands.
type fileMode int

const (
	noFiles fileMode = iota
	sharedFiles
	carriedFiles
	sentFiles     // directory mode
	snapshotFiles // from the laptop
)

// A kind is a class of jobs.
type kind struct {
	name   string
	weight int // its share of all jobs, in percent
	verb   verb
	files  fileMode
	home   string // the value of --home, if any
	copies bool
}

var kinds = []kind{
	{name: "run", weight: 8, verb: verbRun},
	{name: "run-shared", weight: 4, verb: verbRun, files: sharedFiles},
	{name: "run-carry", weight: 10, verb: verbRun, files: carriedFiles},
	{name: "run-send", weight: 2, verb: verbRun, files: sentFiles},
	{name: "exec", weight: 8, verb: verbExec, files: carriedFiles},
	{name: "submit", weight: 12, verb: verbSubmit},
	{name: "submit-shared", weight: 4, verb: verbSubmit, files: sharedFiles},
	{name: "submit-carry", weight: 10, verb: verbSubmit, files: carriedFiles},
	{name: "copies", weight: 23, verb: verbSubmit, copies: true}, // more than 2,048 in a full run
	{name: "away", weight: 2, verb: verbSubmit, home: "fast"},
	{name: "away-copies", weight: 1, verb: verbSubmit, home: "fast", copies: true},
	{name: "home", weight: 3, verb: verbSubmit, files: snapshotFiles, home: "home"},
	{name: "home-copies", weight: 2, verb: verbSubmit, files: snapshotFiles, home: "home", copies: true},
	{name: "python", weight: 1, verb: verbPython, files: carriedFiles},
	{name: "go", weight: 10, verb: verbGo},
}

// A placement restricts a job to some nodes.
type placement struct {
	flags    []string
	eligible []string // the long-lived nodes that satisfy the flags
}

func only(name string) placement { return placement{[]string{"--on", name}, []string{name}} }

// Each placement includes a node that never restarts, because filch may refuse a job for which it has no node.
var (
	anyNode = placement{nil, []string{"home", "small", "slow", "fast", "caller", "callee"}}
	anyPeer = placement{[]string{"--avoid", "home"}, anyNode.eligible[1:]}
	poolA   = placement{[]string{"--require", "pool=a"}, []string{"small", "slow"}}
	poolB   = placement{[]string{"--require", "pool=b"}, []string{"fast", "caller", "callee"}}
	goNodes = placement{nil, []string{"caller", "callee"}}
)

// A fate is the way in which a job ends.
type fate string

const (
	completes fate = "completes"
	cancelled fate = "is cancelled" // by "filch cancel", a context or SIGTERM
	killed    fate = "is killed"    // its client gets SIGKILL
)

const (
	largeInput = 16 << 20  // a full run sends more of these to the small worker than its disk holds
	endless    = time.Hour // a task of this length shows as a lost core if filch fails to stop it
)

// A plan is all that the seed determines about a job.
type plan struct {
	name       string
	kind       kind
	placement  placement
	tasks      int
	taskTime   time.Duration
	failing    int // the index of the task that fails, or -1
	inputBytes int
	project    string
	fate       fate
	fateDelay  time.Duration // the time until the job is cancelled or killed
	guestSpace string        // if set, the job's run joins the cluster from this namespace
	server     *machine      // if set, this temporary member is the home node
}

// plainJob returns the plan of a run with one command that succeeds.
func plainJob(name string, where placement) plan {
	return plan{name: name, kind: kinds[0], placement: where, tasks: 1, failing: -1, project: "project0", fate: completes}
}

func planJob(name string, random *rand.Rand, from []kind) plan {
	p := plainJob(name, pick(random, anyNode, anyNode, anyPeer, anyPeer, poolA, poolB, only("small")))
	p.kind = pickKind(random, from)
	p.taskTime = pick[time.Duration](random, 0, 0, 0, 10, 30, 200) * time.Millisecond
	p.inputBytes = pick(random, 100, 100, 5000, 200_000)
	p.project = fmt.Sprint("project", random.IntN(3))
	if random.IntN(30) == 0 {
		p.project = name
	}
	if p.kind.verb != verbExec {
		p.tasks = pick(random, 1, 1, 2, 3, 6)
	}
	switch {
	case p.kind.verb == verbGo:
		p.placement = goNodes
		p.tasks *= 4
	case p.kind.home != "": // a node stores a job only if it satisfies --require and --avoid
		p.placement = pick(random, anyNode, only("small"))
	case p.kind.copies: // the pools are too small for replicas
		p.placement = pick(random, anyNode, anyPeer, only("small"))
	case p.kind.files == carriedFiles && random.IntN(30) == 0:
		p.placement, p.inputBytes = only("small"), largeInput
	}
	if random.IntN(10) == 0 {
		p.failing = random.IntN(p.tasks)
	}
	if random.IntN(8) == 0 {
		p.planInterruption(random)
	}
	return p
}

func (p *plan) planInterruption(random *rand.Rand) {
	p.fate = pick(random, cancelled, killed)
	// Delays from 2 ms to a second are spread logarithmically, so that many fall into the job's start.
	p.fateDelay = time.Duration(math.Pow(500, random.Float64()) * float64(2*time.Millisecond))
	survives := p.kind.verb == verbSubmit && p.fate == killed
	if !survives && random.IntN(2) == 0 {
		p.taskTime = endless
	}
}

func (p plan) String() string {
	text := fmt.Sprintf("%s (%s %v, %d tasks of %v", p.name, p.kind.name, p.placement.flags, p.tasks, p.taskTime)
	if p.fate != completes {
		text += fmt.Sprintf(", %s after %v", p.fate, p.fateDelay.Round(time.Millisecond))
	}
	return text + ")"
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func pickKind(random *rand.Rand, from []kind) kind {
	var lots []kind
	for _, k := range from {
		lots = append(lots, slices.Repeat([]kind{k}, k.weight)...)
	}
	return pick(random, lots...)
}
