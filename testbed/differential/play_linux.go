package differential

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// How long a Play waits for one step, and for the end of all commands. If a step takes longer, the Play continues with
// the schedule. That changes only what the scenario exercises, because the oracle judges the order that really happened.
const (
	stepPatience = 10 * time.Second
	endPatience  = 2 * time.Minute
)

// lockRetry is the pause between two attempts to take a lock.
const lockRetry = 2 * time.Millisecond

// A Play conducts one scenario in a directory and records its history. Its methods may be called concurrently.
type Play struct {
	dir  string
	turn sync.Mutex // is held during each operation at home, so that their order is known

	mu      sync.Mutex // guards the rest
	changed *sync.Cond
	history History
	players []player
	over    bool
}

// A player is the progress of one program.
type player struct {
	allowed  int  // how many operations the schedule has released; the exit counts as one more
	attempt  int  // the index of the latest attempt, to which the following fields belong
	running  bool // it has started and has not been killed
	position int  // how many operations it has passed
	blocked  bool // it waits for a lock
	overdue  bool // the schedule has given up waiting for it
}

// NewPlay creates dir with the files of a scenario.
func NewPlay(s Scenario, dir string) (*Play, error) {
	p := &Play{dir: dir, history: History{Scenario: s, Runs: make([]Run, len(s.Programs))}, players: make([]player, len(s.Programs))}
	p.changed = sync.NewCond(&p.mu)
	return p, populate(dir, s.Files)
}

// Run runs the editor and follows the schedule. It passes each command to submit, which must then lead to calls of
// Perform and to one call of Report. Run returns the history even if it also returns an error.
func (p *Play) Run(submit func(programs []int)) (*History, error) {
	var editing sync.WaitGroup
	editing.Go(func() {
		process := Process{Dir: p.dir}
		p.Report(editor, Outcome{Attempt: p.Perform(editor, false, func(op Op) (Result, error) { return process.Do(op), nil })})
	})
	for _, step := range p.history.Scenario.Schedule {
		var programs []int
		switch step.Action {
		case Submit:
			programs = []int{step.Program}
		case SubmitAll:
			programs = p.history.Scenario.commands()
		}
		for _, program := range programs {
			p.mark(&p.history.Runs[program].Submitted)
		}
		if len(programs) > 0 {
			submit(programs)
		}
		p.follow(step)
		time.Sleep(step.Pause)
	}
	h, ended := p.finish()
	editing.Wait()
	var err error
	if h.Files, err = survey(p.dir); !ended {
		err = fmt.Errorf("the commands did not end within %v", endPatience)
	}
	return h, err
}

// follow releases a step and waits until it has happened or cannot happen for now.
func (p *Play) follow(step Step) {
	p.mu.Lock()
	defer p.mu.Unlock()
	player := &p.players[step.Program]
	if step.Action == Advance {
		player.allowed++
		p.changed.Broadcast()
	}
	happened := func() bool {
		return p.history.Runs[step.Program].Reported != 0 || player.blocked || player.overdue ||
			step.Action != Await && player.position >= player.allowed && player.running
	}
	if !p.waitFor(stepPatience, happened) {
		player.overdue = true
	}
}

// finish waits for the reports of all programs, stops the attempts that remain, and returns a copy of the history.
func (p *Play) finish() (h *History, ended bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ended = p.waitFor(endPatience, func() bool {
		return !slices.ContainsFunc(p.history.Runs, func(r Run) bool { return r.Reported == 0 })
	})
	p.over = true
	p.changed.Broadcast()
	h = &History{Scenario: p.history.Scenario, Runs: slices.Clone(p.history.Runs), Clock: p.history.Clock}
	for i := range h.Runs {
		h.Runs[i].Attempts = slices.Clone(h.Runs[i].Attempts)
	}
	return h, ended
}

// Perform runs one attempt of a program by calling do for each operation when the schedule has released it. An error
// from do means that the attempt was killed. Perform returns the index of the attempt once the program may exit.
func (p *Play) Perform(program int, remote bool, do func(Op) (Result, error)) (attempt int) {
	run := &p.history.Runs[program]
	p.update(func() {
		attempt = len(run.Attempts)
		run.Attempts = append(run.Attempts, Attempt{Remote: remote, Started: p.tick()})
		p.players[program] = player{allowed: p.players[program].allowed, attempt: attempt, running: true}
	})
	progress := func(position int, running, blocked bool) {
		p.update(func() {
			if player := &p.players[program]; player.attempt == attempt {
				player.position, player.running, player.blocked = position, running, blocked
			}
		})
	}
	ops, counter := p.history.Scenario.Programs[program], 0
	for position := 0; p.released(program, position); {
		if position == len(ops) {
			p.update(func() { run.Attempts[attempt].Ended = p.tick() })
			progress(position+1, true, false)
			return attempt
		}
		op := ops[position]
		if op.Kind == Increment {
			op.Data = line(counter + 1)
		}
		result, err := p.record(run, attempt, remote, op, do)
		if err != nil {
			break
		}
		blocked := isBlocked(op, result)
		switch {
		case blocked:
			time.Sleep(lockRetry)
		case result.Err != "":
			position += 1 + op.Skip
		default:
			position++
		}
		if op.Kind == Read {
			counter = 0
			_, _ = fmt.Sscanf(result.Data, "%d", &counter) // an empty file counts as 0
		}
		progress(position, true, blocked)
	}
	progress(0, false, false)
	return attempt
}

func isBlocked(op Op, r Result) bool { return op.Kind == Lock && r.Err == errLocked }

// released waits until the schedule has released an operation. It returns false if the play is over.
func (p *Play) released(program, position int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.over && p.players[program].allowed <= position {
		p.changed.Wait()
	}
	return !p.over
}

// record performs an operation and adds it to the history, unless it has to be repeated.
func (p *Play) record(run *Run, attempt int, remote bool, op Op, do func(Op) (Result, error)) (Result, error) {
	if !remote {
		p.turn.Lock()
		defer p.turn.Unlock()
	}
	result, err := do(op)
	if err == nil && !isBlocked(op, result) {
		p.update(func() {
			run.Attempts[attempt].Events = append(run.Attempts[attempt].Events, Event{op, result, p.tick()})
		})
	}
	return result, err
}

// Report records that a command has ended and that filch has applied its changes.
func (p *Play) Report(program int, outcome Outcome) {
	p.update(func() { p.history.Runs[program].Outcome = outcome })
	p.mark(&p.history.Runs[program].Reported)
}

// mark stores the next moment. It waits for a running operation at home, which may have taken effect but has no moment yet.
func (p *Play) mark(moment *int) {
	p.turn.Lock()
	defer p.turn.Unlock()
	p.update(func() { *moment = p.tick() })
}

func (p *Play) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.changed.Broadcast()
}

// tick returns the next moment. The caller holds mu.
func (p *Play) tick() int {
	p.history.Clock = append(p.history.Clock, time.Now())
	return len(p.history.Clock)
}

// waitFor waits at most patience for a condition, and reports whether it holds. The caller holds mu.
func (p *Play) waitFor(patience time.Duration, condition func() bool) bool {
	expired := false
	timer := time.AfterFunc(patience, func() { p.update(func() { expired = true }) })
	defer timer.Stop()
	for !condition() && !expired {
		p.changed.Wait()
	}
	return condition()
}
