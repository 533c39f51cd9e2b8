package run

import (
	"sync"
	"time"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/steal/core"
)

// recentConflicts is shared by all "filch exec --carry" of a build or a loop, because one attendant runs them. Each is a
// job of its own, so the scheduler cannot learn that they always conflict.
var recentConflicts conflictHistory

// A conflictHistory knows which programs have recently been restarted on this machine. It is safe for concurrent use.
type conflictHistory struct {
	mu      sync.Mutex
	streaks map[programInProject]conflictStreak
}

type programInProject struct {
	project carry.Key
	program string
}

// A conflictStreak counts the conflicts since the results of a program were last accepted from another node.
type conflictStreak struct {
	count      int
	localUntil time.Time // before then the program's commands stay on this machine
}

// maxStreaks bounds the programs that are remembered.
const maxStreaks = 1000

// add records a conflict of a command that ran for the given time in vain.
func (m *conflictHistory) add(p programInProject, ran time.Duration, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.streaks == nil || len(m.streaks) >= maxStreaks {
		m.streaks = make(map[programInProject]conflictStreak)
	}
	s := m.streaks[p]
	if s.count > 0 { // commands that stay cannot leave later, so a single conflict is not enough
		s.localUntil = now.Add(core.StayAtHome(s.count, ran))
	}
	s.count++
	m.streaks[p] = s
}

// reset records that the results of a program were accepted.
func (m *conflictHistory) reset(p programInProject) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.streaks, p)
}

// shouldStayLocal reports whether the next command of a program should start on this machine.
func (m *conflictHistory) shouldStayLocal(p programInProject, now time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return now.Before(m.streaks[p].localUntil)
}

func (d *distributor) programInProject() programInProject {
	return programInProject{d.carry.folderID, d.run.programName()}
}

// avoidConflicts keeps the command of filch exec on this machine if the latest ones like it have conflicted.
func (d *distributor) avoidConflicts() {
	if d.carry != nil && d.run.options.literal && !d.needsPeers() && recentConflicts.shouldStayLocal(d.programInProject(), time.Now()) {
		d.terms.Where.Local = true
	}
}
