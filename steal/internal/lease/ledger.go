package lease

import (
	"fmt"
	"hash"
	"iter"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/report"
)

// A Ledger records who holds each task that this node knows, until when, and which outcome counts.
type Ledger struct {
	*proto.Step
	observer Observer

	// The node as the home node of its jobs.
	jobsByID      map[proto.JobID]*Job
	jobsByAge     jobList
	stoppingJobs  jobList // cancelled jobs that may not have stopped yet
	lastJobSerial uint64
	warrantHMAC   hash.Hash     // reused by warrantMAC, so that the key is set up only once
	warrantBuffer []byte        // reused by warrantMAC, because arguments of an interface's methods escape to the heap
	localHolds    *Downlink     // the tasks that were started on this node's own cores
	graceHolds    *Downlink     // the tasks that this node may have granted to any peer before it restarted
	inGracePeriod bool          // some jobs still wait for holders from before a restart to reconnect (adopt.go)
	startTime     time.Duration // when this process started, plus the time for which it was frozen
	retryDelays   retryHeap     // failed tasks that are waiting to be retried
	// deferredAckDeadline is when the next outcome is acknowledged even if the job's owner lacks it, or never.
	deferredAckDeadline time.Duration

	// The node as a grantor, with one link for each holder.
	downlinks       map[proto.PeerID]*Downlink
	activeDownlinks []*Downlink // downlinks that are not idle
	dirtyDownlinks  []*Downlink // downlinks with pieces to send at the end of the step
	// No lease of a holder, and no wait for a restarted holder's commands to die, ends before the respective time.
	expiryCheckAt, limboCheckAt time.Duration
	patienceCheckAt             time.Duration // nothing is due for an awaited holder before this time
	silentLosses                []silentLoss  // the latest losses that may turn out to be outages of a link
	pruneLinksAt                time.Duration // earliest time of the next scan for idle links to delete
	lastLaneNumber              uint32

	// The node as a holder, with one link for each grantor.
	uplinks           map[proto.PeerID]*Uplink
	activeUplinks     []*Uplink  // uplinks that are not idle
	dirtyUplinks      []*Uplink  // uplinks with a report to send at the end of the step
	minNewUplinkEpoch epochStamp // the minimum for new uplinks: the highest session and connection numbers of deleted ones
	lastLeashKey      uint64
	isLeaving         bool // tasks that peers return go on to their grantors, and no command is suspended
	remoteJobLogs     report.RemoteJobLogs
}

// New returns an empty ledger.
func New(step *proto.Step, observer Observer) *Ledger {
	return &Ledger{
		Step: step, observer: observer, startTime: step.Now,
		jobsByID: make(map[proto.JobID]*Job), downlinks: make(map[proto.PeerID]*Downlink), uplinks: make(map[proto.PeerID]*Uplink),
		localHolds: newDownlink(step.Config.ID), graceHolds: newDownlink(""),
		deferredAckDeadline: proto.Never, expiryCheckAt: proto.Never, limboCheckAt: proto.Never, patienceCheckAt: proto.Never,
	}
}

// Job returns a local job, or nil.
func (l *Ledger) Job(id proto.JobID) *Job { return l.jobsByID[id] }

// Downlink returns the channel to a holder, or nil.
func (l *Ledger) Downlink(p proto.PeerID) *Downlink { return l.downlinks[p] }

// Uplink returns the channel to a grantor, or nil.
func (l *Ledger) Uplink(p proto.PeerID) *Uplink { return l.uplinks[p] }

// Downlinks yields the channels to holders that are not idle.
func (l *Ledger) Downlinks() iter.Seq[*Downlink] { return slices.Values(l.activeDownlinks) }

// Uplinks yields the channels to grantors that are not idle.
func (l *Ledger) Uplinks() iter.Seq[*Uplink] { return slices.Values(l.activeUplinks) }

// RunTimers expires leases, sends heartbeats and reconnects. If beats is set, idle channels send their heartbeats early.
// It calls after for each channel to a grantor that it has maintained.
func (l *Ledger) RunTimers(beats bool, after func(*Uplink)) {
	l.expireHolders()
	l.checkAwaitedHolders()
	l.expireLimboHolds()
	l.checkGracePeriod()
	l.ResumeDeferredClaimLists()
	for _, u := range slices.Clone(l.activeUplinks) {
		l.checkLeaseExpiry(u)
		l.abandonGrantorIfSilent(u)
		l.maintainLink(u, beats)
		u.probeGrantorIfDue()
		u.killIfGrantorExited()
		u.makeRoomBesideSuspended()
		after(u)
	}
	l.activeUplinks = slices.DeleteFunc(l.activeUplinks, func(u *Uplink) bool {
		u.inActiveList = !u.isIdle()
		return !u.inActiveList
	})
}

// RecomputeDeadlines makes the next call of RunTimers examine all leases, whose deadlines may have moved.
func (l *Ledger) RecomputeDeadlines() {
	l.expiryCheckAt = l.Now
	for _, u := range l.activeUplinks {
		u.expiryCheckAt = l.Now
	}
}

// assertNotLeaseMessage panics if a caller tries to send a message that creates, extends or ends a lease.
func assertNotLeaseMessage(m proto.Message) {
	switch m.(type) {
	case proto.Hello, proto.Beat, proto.Page, proto.Report, proto.Ack, proto.Grant, proto.Drop, proto.Gone, proto.Recorded, proto.Refused:
		panic(fmt.Sprintf("lease: only the ledger may send %T", m))
	}
}

// FlushLinks sends the reports and piece lists that were collected during the step.
func (l *Ledger) FlushLinks() {
	for _, d := range l.dirtyDownlinks {
		d.dirty = false
		d.flush()
	}
	l.dirtyDownlinks = l.dirtyDownlinks[:0]
	gathering := l.dirtyUplinks[:0]
	for _, u := range l.dirtyUplinks {
		if u.shouldDelayReport() {
			gathering = append(gathering, u)
			continue
		}
		u.dirty = false
		u.flush()
	}
	l.dirtyUplinks = gathering
}

// OwnCores returns the record of the local jobs' tasks that run on this node.
func (l *Ledger) OwnCores() *Downlink { return l.localHolds }

// StartTime returns when this process started, plus the time for which it was frozen.
func (l *Ledger) StartTime() time.Duration { return l.startTime }
