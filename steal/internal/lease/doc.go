// Package lease records who holds each task, until when, and which outcome counts. It is the only part of the scheduler
// on which filch's guarantees about attempts and outcomes depend.
//
// A [Ledger] keeps its state private. A policy, package core, reads it through copies, gives it commands such as
// [Downlink.Grant], [HeldJob.Start] and [Downlink.Recall], and follows it as its [Observer]. Each command checks its own
// preconditions, so a wrong placement can cost time but cannot break a guarantee. The ledger does trust the policy with
// facts: the time, which runs have ended, what a grant contained, and that a gang is ready.
//
// # Why two copies of a command never overlap
//
//   - A command gets a new attempt only while no node is recorded as holding it (mayAttempt in grant.go).
//   - A holder starts it only under a valid lease, and with a leash (HeldJob.Start in holder.go). The supervisor process
//     stops the command when the lease ends, 7 s after the last acknowledged heartbeat was sent, even if filch hangs.
//   - The grantor keeps its record until the holder has reported the command's end, or has been silent for at least 10 s
//     (expire.go). A middle never grants more time than it has itself (lanes.go).
//   - A command that was stopped by suspending it resumes only with a new lease, which follows the order to drop it if
//     another attempt has replaced it (suspend.go).
//   - After a restart of either side, the grantor first waits for the old leases to end (adopt.go, expire.go).
//
// # Short outages
//
// The lease is always short, so that a cancellation or a takeover need not wait long for commands to stop. How long the
// work survives is a separate decision, on which no guarantee depends. The holder suspends its commands when the lease
// expires (suspend.go), and the grantor waits about as long as each had run before it takes the task back (patience.go).
// A loss counts as a crash only until the same process returns (retrybudget.go).
//
// # Terms
//
// ARCHITECTURE.md and package core define the general terms. This package also uses the following:
//
//	hold, slot   the grantor's and the holder's record of a leased piece
//	root home    the home node of a sub-granted task, at the root of the tree of leases
//	incarnation  one lifetime of a process; the number increases at each restart
//	epoch        one connection of a channel between a holder and a grantor
//	set          the list of all pieces that a holder claims to have
//	end          a report that an attempt has finished without an outcome
//	leash        a lease deadline that the supervisor process enforces on commands
//	lane         one of the leases on a channel, each with its own deadline; see Lanes
//
// # Guarantees
//
// A task may start more than once, but it has exactly one outcome. Only the home node, the process to which the task
// was submitted, commits outcomes. It commits a task again only if the job's owner has discarded the earlier outcome
// with [proto.Rerun], because its files could not be applied. After the home node has accepted a cancellation, it grants no
// task of the job and commits no other outcome, and it reports Stopped only when no task of the job runs on any node.
// Two copies of a command never run at the same time, unless the command is declared idempotent or is allowed to
// outlive its lease. The home node forgets nothing that it has acknowledged for as long as its process lives or, for a
// durable job, for as long as its journal survives.
//
// # Grantors and holders
//
// Every edge in the tree of leases runs one protocol between a grantor and a holder. The pair may be a home node and a
// thief, a thief and a second thief that stole from it, or the root home and an orphan, which is a holder that has lost
// its middle. The holder opens the channel, numbers its epochs, and renews its leases with heartbeats. The grantor only
// responds.
//
//	up:   Hello, Beat, Page   the holder's set, in full or as a digest
//	      Report              outcomes, and ends without an outcome
//	      StartAsk            asks whether a suspect or gang member may start
//	      Offer, Withdraw     announce and retract room for tasks
//	      Standings           report what the grantor's bids wait for
//	down: Ack                 renews the lease of each lane
//	      Grant               leases pieces; numbered within the epoch
//	      Drop                stop and forget these pieces
//	      Gone                turn to the root home for these pieces
//	      Recall              hand back the tasks that have not started, or that are stalled
//	      Recorded, StartOK   answer Report and StartAsk
//	      NoWork, News        answer Offer
//	      Bids                let queued tasks compete for the holder's resources
//	      Refused             closes the epoch
//
// At a holder, a piece is unstarted, running or sub-granted. It then becomes ended (it has an outcome), killed, lost or
// gone up (claimed from the root home), and is forgotten once the grantor has recorded that. At the home node, a task
// is queued, held or committed. Both sides store intervals rather than single tasks (Spans, slots and holds), so a job
// of a million tasks is one record that splits as tasks are granted.
//
// Leases are issued per grant, and outcomes are committed per task index. The fencing token is the attempt, which is
// numbered per job and per incarnation of the home node. Each granted piece carries a warrant, the home node's
// signature over the interval, attempt and holder. Outcomes and claims return the warrant, so the home node can
// distinguish late reports from forged reports without remembering every grant that it has made.
//
// # Lanes
//
// A sub-grant depends on a lease that the middle holds itself, and one channel can carry pieces that depend on several
// such leases. Each of these leases is a lane. The grantor's own jobs use lane 0, and the middle numbers the remaining
// lanes. An Ack states the remaining time of each lane. A deadline therefore belongs to a lane and not to the channel,
// and a middle that is cut off from one home node does not stop the tasks that it passes on for another.
//
// # Rules
//
// The model checker in testbed/tests/leasemodel checks the protocol, and can switch off each rule except owner and noend to show
// why it is needed. The table gives each rule's name, its meaning, and the code that implements it.
//
//	nest        An Ack grants no more time than is left of the grantor's own lease: remainingLease (lanes.go).
//	guard       Every start and sub-grant checks the deadline itself: HeldJob.Start (holder.go),
//	            SubGrantRefusal (grant.go).
//	limbo       Commands of a holder's dead incarnation are not reassigned until its old lease has expired. Middles
//	            follow this rule too: reconcileHold (downlink.go), expireLimboHolds (expire.go).
//	doneheld    A finished piece stays in the set until it is acknowledged: claims (uplink.go).
//	lostup      A middle reports a lost sub-grant and never runs that attempt again: handleEndAtMiddle (middle.go).
//	killed      A killed piece stays in the set until its end is acknowledged: HeldJob.Finish (holder.go).
//	orphmark    A piece that has moved to the root home stays in the set for the middle, marked as gone up. If the
//	            home node is reachable only through the middle, the piece waits for the middle: redirectLaneToHome
//	            (orphan.go).
//	applied     A set is reconciled only up to the last grant that the holder has applied: isGrantInFlight (downlink.go).
//	journal     A cancellation's commits precede CancelAccepted, and effects run in order: CancelJob (cancel.go).
//	inc         The driver counts incarnations (Config), and attempts and frames carry them.
//	grace       A restarted home node waits one lease period before it grants tasks that may be held: beginJobGrace,
//	            checkGracePeriod (adopt.go). For a command it waits even if a holder returns with the task, because that
//	            attempt may be an old one: adoptClaim (homeclaims.go).
//	unacc       Stopped waits for pieces lost without a confirmed end: handleLostAttempt (retrybudget.go), reportCancelProgress
//	            (cancel.go).
//	dropsub     A middle confirms a drop only after its own holder has: dropHeld (cancel.go), handleEndAtMiddle.
//	oldepoch    Frames of an older epoch are ignored: HandleGrantorFrame (uplink.go), HandleHolderFrame (downlink.go).
//	byattempt   Ends, drops and acknowledgements name the attempt: proto.Piece.
//	livefail    A failure counts only if its attempt is live and no other attempt is: handleTaskFailure (outcome.go).
//	suspleaf    A suspect is never sub-granted: SubGrantRefusal (grant.go).
//	susprec     A loss is charged only after a recorded start: chargeLoss (retrybudget.go).
//	lapse       After a lease has expired, a new epoch must begin first: checkLeaseExpiry (lanes.go).
//	oldinc      A restarted home node accepts outcomes and claims for durable jobs of its earlier incarnations:
//	            adoptClaim (homeclaims.go), handleOutcomeAtHome (outcome.go).
//	owner       A restarted home node neither stops nor records pieces that may belong to a `filch run` which has
//	            yet to reconnect: mustAwaitOwner (adopt.go).
//	giveup      Tasks are stopped after their home node has been silent for a long time: abandonGrantorIfSilent
//	            (abandon.go).
//	gone        A middle answers an unknown claim with Gone, not Drop: handleClaimAtMiddle (middle.go).
//	freshinc    A grantor's new incarnation does not extend the old one's sub-grants: updateGrantorIncarnation
//	            (orphan.go).
//	moved       An end counts only if it comes from the channel that holds the attempt: handleEnd (downlink.go).
//	keepend     A drop does not erase an unacknowledged outcome or end: dropHeld (cancel.go).
//	noend       The answer to a recall that came too late is not acknowledged: handleEnd (downlink.go).
//	acklast     An Ack follows the drops that the holder's set has caused: renewLease (downlink.go).
//	supervisor  A command's deadline is enforced outside this process: the Leash effect.
//	amnesia     A holder that has given up on a grantor reconnects as a new incarnation: Frame.Session, abandonGrantor
//	            (abandon.go).
//	discard     An outcome that the owner has discarded is ignored when its holder sends it again: discardedSpans
//	            (steal/core/rerun.go).
//	resume      A restarted home node drops suspended commands during its grace period: mayResume (suspend.go).
//
// The implementation adds the following to the model:
//
//   - Warrants.
//   - The reports of starts, the length of the wait for a silent holder, and the refund of a loss.
//   - A restarted home node does resume the commands of holders that its journal lists (grantmark.go).
//   - Heartbeats carry a digest instead of the full set while both sides agree.
//   - A holder resends an outcome or end that has been unacknowledged for a heartbeat interval, because peers can lose
//     messages even though streams do not. A missing frame ends the epoch.
//   - A claim that an outcome has overtaken on the data stream does not revive its attempt (hasCountedFailure in
//     homeclaims.go). Without this, the simulator found a failure that was counted twice.
//   - A grantor that finds more than a third of its holders silent waits for one more lease period.
//   - A holder that has paused its heartbeats on an unused channel sends one before its next offer.
//   - A late step postpones the deadlines that the node keeps as a grantor.
//
// It differs from the model in three ways:
//
//   - A claim does not carry its outcome. The outcome is resent with each full set, and a restarted home node
//     counts the task as held until that outcome has arrived (adoptEndedClaim in adopt.go).
//   - A middle that receives an unknown outcome redirects the holder to the root home instead of forwarding it.
//   - A command that its middle does not know is stopped instead of being claimed from the root home, because its leash
//     belongs to the old lease.
//
// # Time
//
// Step takes a monotonic time that keeps counting while the machine is suspended. Deadlines are sent as remaining
// durations. A holder counts 7 s from when it sent the acknowledged heartbeat, and the grantor counts 10 s from when it
// received that heartbeat. The difference allows for clock drift and for processes that take a while to die. The driver
// delivers all frames that have arrived before it delivers a Tick.
//
// # Invariants
//
// If Config.Check is set, every step asserts these invariants (invariant.go):
//
//   - The queued, held and committed tasks partition each job.
//   - A task without an outcome is held if and only if a hold covers it.
//   - Slots are disjoint.
//   - A sub-granted piece is held by exactly the peer to which it was granted.
//
// # Rejected alternatives
//
//   - One lease per task. Heartbeats would grow with the number of held tasks, and so would the record of a job with a
//     million tasks.
//   - One channel per pair of nodes and root home. This is easier to reason about, but it multiplies heartbeats, epochs
//     and reconnects by the number of home nodes. A lane costs only a number.
//   - Transferring the lease when tasks are stolen from a holder. The home node would have to track every steal,
//     whereas only the victim and the thief record a sub-grant.
//   - Taking tasks back when a failure detector suspects their holder. Gossip makes mistakes under load, and a mistake
//     would start commands twice. Silence for a whole lease period is reliable as long as clocks run at about the same
//     rate.
//   - Consensus among grantors. Only the home node commits, so there is nothing to agree on.
package lease
