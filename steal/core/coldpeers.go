package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file keeps a job from waiting for a cold peer: one that has to fetch the files of a carried command over a slow
// link. Only the peer knows which files it lacks, so it takes the first step in both of these rules:
//
//   - A peer that is still fetching a program's files hands its commands back with cause.NotWarm. It gets no commands of
//     that program for a moment, and forecasts do not count on its cores.
//   - A peer reports the running commands that wait for files. If a core has nothing else to do, the home node asks for
//     one that is stalled. The peer stops it if that is still safe, and the task is queued when its end is reported, as
//     after any other stop. That happens at most once for each task.
//
// Both rules apply only if the home node could run the commands itself (Terms.MayYield).

const (
	// coldPeerPause is how long a peer gets no commands of a program after it has reported cause.NotWarm.
	coldPeerPause = time.Second
	// maxWaitForWarmCore is how long a stopped task avoids cold peers. Another job may have taken the core that was idle.
	maxWaitForWarmCore = 10 * time.Second
	// WaitReportInterval is how often the driver repeats WaitingForFiles, and waitReportTTL is how long one report counts.
	WaitReportInterval, waitReportTTL = 250 * time.Millisecond, 1500 * time.Millisecond
)

// A waitReport records that a peer's command is waiting for files.
type waitReport struct {
	piece                 Piece
	expiresAt             time.Duration
	wasAsked              bool          // the peer has been asked to stop the command
	reservesIdleCoreUntil time.Duration // the time by which the peer should have stopped it
}

// handleWaitingForFiles passes the driver's report on to the grantor of the piece.
func (c *Core) handleWaitingForFiles(ev WaitingForFiles) {
	why := cause.WaitsForFiles
	if ev.Stalled {
		why = cause.Stalled
	}
	c.leases.ReportRunningState(ev.Piece, why)
}

// handleWaitReport handles a holder's report that a command is waiting for files, or that a call is advancing.
func (c *Core) handleWaitReport(d *downlink, e *End) {
	j := c.localJob(e.Job)
	if j == nil {
		return
	}
	if e.Refused.Is(cause.Advancing) {
		c.recordAdvance(j, d, e.Piece)
		return
	}
	if e.Len() != 1 || !d.HoldsPiece(e.Piece) {
		return
	}
	d.waitReports = slices.DeleteFunc(d.waitReports, func(r waitReport) bool { return !d.HoldsPiece(r.piece) })
	k := slices.IndexFunc(d.waitReports, func(r waitReport) bool { return r.piece == e.Piece })
	if k < 0 {
		k, d.waitReports = len(d.waitReports), append(d.waitReports, waitReport{piece: e.Piece})
	}
	report := &d.waitReports[k]
	report.expiresAt = c.step.Now + waitReportTTL
	if !e.Refused.Is(cause.Stalled) || c.step.Now < report.reservesIdleCoreUntil || !c.mayRestartStalled(j, e.Lo) {
		return
	}
	if c.idleWarmSlots(j, d) > c.pendingYields() {
		report.wasAsked, report.reservesIdleCoreUntil = true, c.step.Now+waitReportTTL
		d.StopIfStalled(e.Piece)
	}
}

// mayYield reports whether peers may hand back a job's commands because they lack files.
func (c *Core) mayYield(j *job) bool {
	t := &j.terms
	return t.Carries && t.Gang == 0 && c.machine.Cores() > 0 && c.jobExclusionReason(j) == cause.None
}

// mayRestartStalled reports whether task i may be stopped, so that an idle core can start it again.
func (c *Core) mayRestartStalled(j *job, i uint64) bool {
	wasRestarted, _ := j.restarted.Get(i)
	hasOtherWork := j.HasQueuedTasks() && (j.maxRunning() == 0 || j.Outstanding() < j.maxRunning())
	return !wasRestarted && c.mayYield(j) && !hasOtherWork && !j.paused && !j.IsCancelled() && !j.IsInherited()
}

// idleWarmSlots returns how many more of a job's tasks could start at once on this node, and on warm peers other than cold.
func (c *Core) idleWarmSlots(j *job, cold *downlink) (n int) {
	f := forecast{core: c, job: j, id: j.id, terms: &j.terms}
	if free := c.machine.FreeCores(); free > 0 && c.machine.Fits(&j.terms) {
		n = int(min(uint64(f.slotsOn(free)), c.localRoomAfterStop(j)))
	}
	for _, d := range c.offeringPeers {
		if _, isIdle := f.offeringNode(d); isIdle && d != cold && j.warmPeers[d.peer] {
			n += f.slotsOn(int(d.offers[0].Cores))
		}
	}
	return n
}

// localRoomAfterStop returns how many more tasks of a job its limit for this node allows. The limit for the whole cluster
// does not matter, because a stopped task frees its own place.
func (c *Core) localRoomAfterStop(j *job) uint64 {
	if j.terms.Here == 0 {
		return maxPoolCores
	}
	most := uint64(j.terms.Here)
	return most - min(most, c.self.HeldTasks(j.id))
}

// pendingYields returns how many commands are about to be stopped for idle cores.
func (c *Core) pendingYields() (n int) {
	for d := range c.holders {
		for _, r := range d.waitReports {
			if c.step.Now < r.reservesIdleCoreUntil && d.HoldsPiece(r.piece) {
				n++
			}
		}
	}
	return n
}

// recordColdPeer records what the end of a granted piece says about the peer's files. The peer still holds the piece.
func (c *Core) recordColdPeer(d *downlink, e *End) {
	j, program := c.localJob(e.Job), ""
	wasAsked := slices.ContainsFunc(d.waitReports, func(r waitReport) bool { return r.wasAsked && r.piece == e.Piece })
	if !wasAsked && !e.Refused.Is(cause.NotWarm) && !e.Refused.Is(cause.WaitedForFiles) {
		return
	}
	if j == nil {
		program = d.SubGrantedProgram(e.Piece)
	} else {
		program = j.terms.Name
		if wasAsked { // a middle does not pass on the cause
			j.restarted.Set(e.Span, true)
			j.stoppedForFiles.Set(e.Span, c.step.Now+maxWaitForWarmCore)
		}
	}
	putBounded(c.speeds.coldUntil, programAt{program, d.peer}, c.step.Now+coldPeerPause)
}

// isColdPeer reports whether a peer has just said that it is still fetching the files of a program.
func (c *Core) isColdPeer(p PeerID, t *Terms) bool {
	return len(c.speeds.coldUntil) > 0 && c.step.Now < c.speeds.coldUntil[programAt{t.Name, p}]
}

// onlyWaitsForFiles reports whether a peer is running commands of a program, and all of them are waiting for files.
func (c *Core) onlyWaitsForFiles(d *downlink, program string) bool {
	waiting := 0
	for _, r := range d.waitReports {
		isCurrent := c.step.Now < r.expiresAt && d.HoldsPiece(r.piece)
		if j := c.localJob(r.piece.Job); isCurrent && j != nil && j.terms.Name == program {
			waiting++
		}
	}
	return waiting > 0 && waiting >= len(c.runningOfProgram(program, d))
}

// needsWarmPeer reports whether some tasks of a span were stopped because they waited for files, and the peer may lack
// these files too. The tasks cannot be stopped again. It schedules another look at the offers for the time when that ends.
func (c *Core) needsWarmPeer(j *job, s Span, p PeerID) bool {
	if j.stoppedForFiles.Len() == 0 || j.warmPeers[p] || !c.mayYield(j) {
		return false
	}
	for _, stopped := range j.stoppedForFiles.In(s) {
		if until, _ := j.stoppedForFiles.Get(stopped.Lo); c.step.Now < until {
			c.step.ServeOffersAt(until)
			return true
		}
	}
	return false
}

// recordWarmPeer records that a node has finished a task of the job.
func (j *job) recordWarmPeer(p PeerID) {
	if !j.terms.Carries {
		return
	}
	if j.warmPeers == nil {
		j.warmPeers = make(map[PeerID]bool)
	}
	j.warmPeers[p] = true
}

// WaitingForFiles returns how many commands of a local job are waiting for files on peers.
func (c *Core) WaitingForFiles(id JobID) (n int) {
	for d := range c.holders {
		for _, r := range d.waitReports {
			if r.piece.Job == id && c.step.Now < r.expiresAt && d.HoldsPiece(r.piece) {
				n++
			}
		}
	}
	return n
}
