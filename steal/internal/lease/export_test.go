package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/testbed/steady"
)

// This file gives the tests of package lease_test access to private state.

func TestMain(m *testing.M) { steady.ComputingTests(m).Run() }

func (u *Uplink) Lanes() map[uint32]*leaseLane { return u.lanes }

func (u *Uplink) Session() uint32 { return u.session }

func (u *Uplink) LastReceivedSeq() uint64 { return u.lastReceivedSeq }

func (u *Uplink) HeartbeatCount() uint64 { return u.heartbeatCount }

func (u *Uplink) JobList() []*HeldJob { return u.jobList }

func (h *HeldJob) Slots() []Slot { return h.slots }

func (l *leaseLane) ExpiresAt() time.Duration { return l.expiresAt }

func (d *Downlink) ReceivedClaims() []proto.Claim { return d.receivedClaims }

func (j *Job) GrantMark() *proto.Granted { return &j.grantMark }

func (j *Job) PendingGrantMark() *proto.Granted { return j.pendingGrantMark }

func (h *HeldJob) SplitSlotAt(i uint64) { h.splitSlotAt(i) }

func (l *Ledger) AbandonGrantor(u *Uplink) { l.abandonGrantor(u, false) }

func (l *Ledger) IssueWarrant(job proto.JobID, s proto.Span, a proto.Attempt, holder proto.PeerID) proto.Warrant {
	return l.issueWarrant(job, s, a, holder)
}

func (l *Ledger) WriteGrantMark(j *Job, to proto.Holder, below uint64) {
	l.writeGrantMark(j, to, below)
}

func (u *Uplink) Claims() (all []proto.Claim) { return u.claims() }

func (d *Downlink) Holder() proto.Holder { return d.holder() }

func (l *Ledger) DownlinkCount() int { return len(l.downlinks) }

func (l *Ledger) UplinkCount() int { return len(l.uplinks) }

func (u *Uplink) FirstSlotLane() *leaseLane { return u.jobList[0].slots[0].lane }

func (u *Uplink) LastHeartbeatSentAt() time.Duration {
	return u.unackedHeartbeats[len(u.unackedHeartbeats)-1].sentAt
}

func (u *Uplink) BackdateRenewal(by time.Duration) { u.ackedBeatSentAt -= by }

func (u *Uplink) BeginSession() { u.session++ }

// ListAllClaimsAt schedules a heartbeat with the full set.
func (u *Uplink) ListAllClaimsAt(at time.Duration) { u.mustListAllClaims, u.nextHeartbeatAt = true, at }

// NextControlSeq uses up a frame number, for a frame that the test sends in the holder's name.
func (u *Uplink) NextControlSeq() uint64 {
	u.controlSeq++
	return u.controlSeq
}

// RecordCount returns the number of intervals in which the states and holders of the job's tasks are stored.
func (j *Job) RecordCount() int {
	return len(slices.Collect(j.state.Runs())) + len(slices.Collect(j.holdCounts.Runs()))
}
