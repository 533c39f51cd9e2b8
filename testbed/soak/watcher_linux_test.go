//go:build system

package soak

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	watchInterval    = 2 * time.Second
	progressInterval = 30 * time.Second
)

// A watcher looks for stalls, lost cores and crashes while the cluster works. It belongs to one goroutine.
type watcher struct {
	*soak
	memory   memorySamples
	waited   map[*job]time.Duration   // how long each unfinished job has had an idle node
	outlived map[string]time.Duration // how long each job has had tasks on a node since its end
	zombies  map[int]int              // how often each zombie has been seen
}

func newWatcher(s *soak) *watcher { return &watcher{soak: s, memory: make(memorySamples)} }

func (w *watcher) watch(ctx context.Context) {
	observations, reports := time.Tick(watchInterval), time.Tick(progressInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-reports:
			w.reportProgress()
		case <-observations:
			w.findStalls(ctx)
			w.findLostCores(ctx)
			w.findCrashes()
			processes := readProcesses()
			w.sampleMemory(processes)
			w.reapOrphans(processes)
		}
	}
}

// findStalls reports the jobs that stay unfinished beside an idle node. All tasks are tiny or soon cancelled, so the
// test need not trust filch's own account of whether such a job waits.
func (w *watcher) findStalls(ctx context.Context) {
	checkIdle := make(map[string]func() error)
	for _, m := range w.machines {
		checkIdle[m.Name] = sync.OnceValue(m.checkIdle)
	}
	waited := make(map[*job]time.Duration)
	for _, value := range w.active.Range {
		j := value.(*job)
		if time.Since(j.begun) < watchInterval {
			continue
		}
		waited[j] = w.waited[j]
		idle := slices.IndexFunc(j.placement.eligible, func(name string) bool { return checkIdle[name]() == nil })
		if idle < 0 {
			continue
		}
		waited[j] += watchInterval
		if waited[j] == w.stallTimeout {
			w.fault("stall: %v has waited for %v, and %s is idle\n%s", j.plan, waited[j], j.placement.eligible[idle], j.explain(ctx))
		}
	}
	w.waited = waited
}

// explain returns the home node's account of the job's tasks.
func (j *job) explain(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	atHome := j.client
	atHome.socket = j.home.Socket()
	var account strings.Builder
	first := 1 // the tasks of a run are numbered from 1
	if j.kind.verb == verbSubmit {
		first = 0
	}
	for index := range j.tasks {
		result := atHome.run(ctx, "explain", fmt.Sprint(j.name, "/", first+index))
		account.WriteString(result.stdout + result.stderr)
	}
	return account.String()
}

// findLostCores reports the tasks that outlive their jobs, before a restart hides them.
func (w *watcher) findLostCores(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	outlived := make(map[string]time.Duration)
	for _, m := range w.machines {
		activities, _ := m.Client().Activities(ctx, m.Name) // the node may be restarting
		for _, activity := range activities.Nodes {
			for _, running := range activity.Running {
				owner := activity.Jobs[running.Job]
				if _, unfinished := w.active.Load(owner.Name); unfinished {
					continue
				}
				description := fmt.Sprintf("task %d of %s (%s) on %s", running.Task, owner.Name, owner.ID, activity.Node)
				outlived[description] = w.outlived[description] + watchInterval
				if outlived[description] == w.stallTimeout {
					w.fault("lost core: %s is still running after %v", description, w.stallTimeout)
				}
			}
		}
	}
	w.outlived = outlived
}

func (w *watcher) findCrashes() {
	for _, m := range w.machines {
		pid := m.pid.Load()
		if pid == 0 || isRunning(int(pid)) {
			continue
		}
		if m.pid.CompareAndSwap(pid, 0) { // otherwise the test has just stopped it
			w.fault("crash: %s has exited by itself", m.Name)
			w.restart(m, true)
		}
	}
}

func (w *watcher) sampleMemory(processes processTable) {
	for _, m := range w.machines {
		family := processes.family(m)
		if len(family) == 0 {
			continue
		}
		total, private := memoryOf(family)
		w.memory[m.Name] = append(w.memory[m.Name], memorySample{w.progress(), total})
		w.evidence.appendLine("memory.log", fmt.Sprintf("%s after %d jobs: %.1f MB, %.1f MB private, %d processes",
			m.Name, w.started.Load(), total, private, len(family)))
	}
}

// reapOrphans does the duty of process 1. It spares recent zombies, which package exec may be about to collect.
func (w *watcher) reapOrphans(processes processTable) {
	const sightings = 5
	zombies := make(map[int]int)
	for _, process := range processes {
		if process.Parent != os.Getpid() || !process.IsZombie() {
			continue
		}
		zombies[process.PID] = w.zombies[process.PID] + 1
		if zombies[process.PID] >= sightings {
			syscall.Wait4(process.PID, nil, syscall.WNOHANG, nil)
		}
	}
	w.zombies = zombies
}
