// Package core decides how tasks move between nodes: which node holds a task and for how long, which outcome counts,
// which peer to ask for work, and which tasks to hand over.
//
// Core is a state machine: Step takes the time and one event, and returns effects for the caller, the driver, to carry
// out. It uses no goroutines, clocks, sockets or global randomness. The simulator (testbed/sim) therefore runs exactly
// the production code, and can reproduce any failure from its seed.
//
// # Terms
//
// ARCHITECTURE.md defines the project's general terms, such as home node, holder, grantor, middle, thief and victim.
// This package also uses the following:
//
//	local job    a job that has this process as its home node
//	engine       the part of the process that executes tasks (the Run effect)
//	piece        a span of a job's task indices under one attempt
//	hold, slot   the grantor's and the holder's record of a leased piece
//	out          started or granted, and not yet known to have ended
//	commit       to record the single outcome of a task
//	sub-grant    a grant by a middle, of tasks that it holds itself
//	root home    the home node of a sub-granted task, at the root of the tree of leases
//	incarnation  one lifetime of a process; the number increases at each restart
//	epoch        one connection of a channel between a holder and a grantor
//	set          the list of all pieces that a holder claims to have
//	end          a report that an attempt has finished without an outcome
//	leash        a lease deadline that the supervisor process enforces on commands
//	suspect      a task that was lost with its holder, and so may be crashing nodes
//	child        a task that a running function has spawned and may be waiting for
//	load news    the load figures that nodes announce by gossip
//	driver       the code that calls Step and carries out its effects (package steal, or the simulator)
//	run          a piece that has started on this node: one task, or a batch of short calls
//	lane         one of the leases on a channel, each with its own deadline; see Lanes
//	lifeline     one of a few fixed peers at which an idle thief leaves a standing offer
//	relay        a member that asks for work on behalf of nearby thieves in a large cluster
//	service      the cores that a job holds in the whole cluster, divided by its weight
//	bid          a queued job's request to compete on another machine, which involves no lease
//	line         the order in which jobs get a resource that is short
//	tried task   a task that failed to start on some node and has no outcome yet
//
// # Guarantees
//
// A task may start more than once, but it has exactly one outcome. Only the home node, the process to which the task
// was submitted, commits outcomes. It commits a task again only if the job's owner has discarded the earlier outcome
// with [Rerun], because its files could not be applied. After the home node has accepted a cancellation, it grants no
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
// The model checker in testbed/leasemodel checks the protocol, and can switch off each rule except owner and noend to show
// why it is needed. The table gives each rule's name, its meaning, and the code that implements it.
//
//	nest        An Ack grants no more time than is left of the grantor's own lease: remainingLease (lease.go).
//	guard       Every start and sub-grant checks the deadline itself: startHeld (holder.go),
//	            grantBuilder.ineligibleReason (victim.go).
//	limbo       Commands of a holder's dead incarnation are not reassigned until its old lease has expired. Middles
//	            follow this rule too: reconcileHold (grantor.go), expireLimboHolds (expire.go).
//	doneheld    A finished piece stays in the set until it is acknowledged: claims (uplink.go).
//	lostup      A middle reports a lost sub-grant and never runs that attempt again: handleEndAtMiddle (middle.go).
//	killed      A killed piece stays in the set until its end is acknowledged: finishHeldRun (holder.go).
//	orphmark    A piece that has moved to the root home stays in the set for the middle, marked as gone up. If the
//	            home node is reachable only through the middle, the piece waits for the middle: redirectLaneToHome
//	            (orphan.go).
//	applied     A set is reconciled only up to the last grant that the holder has applied: isGrantInFlight (grantor.go).
//	journal     A cancellation's commits precede CancelAccepted, and effects run in order: cancelJob (cancel.go).
//	inc         The driver counts incarnations (Config), and attempts and frames carry them.
//	grace       A restarted home node waits one lease period before it grants tasks that may be held: beginJobGrace,
//	            checkGracePeriod (adopt.go). For a command it waits even if a holder returns with the task, because that
//	            attempt may be an old one: adoptClaim (homeclaims.go).
//	unacc       Stopped waits for pieces lost without a confirmed end: handleLostAttempt (retrybudget.go), reportCancelProgress
//	            (cancel.go).
//	dropsub     A middle confirms a drop only after its own holder has: dropHeld (cancel.go), handleEndAtMiddle.
//	oldepoch    Frames of an older epoch are ignored: handleGrantorFrame (uplink.go), handleHolderFrame (grantor.go).
//	byattempt   Ends, drops and acknowledgements name the attempt: Piece (types.go).
//	livefail    A failure counts only if its attempt is live and no other attempt is: handleTaskFailure (attempt.go).
//	suspleaf    A suspect is never sub-granted: grantBuilder.ineligibleReason (victim.go).
//	susprec     A loss is charged only after a recorded start: chargeLoss (retrybudget.go).
//	lapse       After a lease has expired, a new epoch must begin first: checkLeaseExpiry (lease.go).
//	oldinc      A restarted home node accepts outcomes and claims for durable jobs of its earlier incarnations:
//	            adoptClaim (homeclaims.go), handleOutcomeAtHome (attempt.go).
//	owner       A restarted home node neither stops nor records pieces that may belong to a `filch run` which has
//	            yet to reconnect: mustAwaitOwner (adopt.go).
//	giveup      Tasks are stopped after their home node has been silent for a long time: abandonGrantorIfSilent
//	            (abandon.go).
//	gone        A middle answers an unknown claim with Gone, not Drop: handleClaimAtMiddle (middle.go).
//	freshinc    A grantor's new incarnation does not extend the old one's sub-grants: updateGrantorIncarnation
//	            (orphan.go).
//	moved       An end counts only if it comes from the channel that holds the attempt: handleEnd (grantor.go).
//	keepend     A drop does not erase an unacknowledged outcome or end: dropHeld (cancel.go).
//	noend       The answer to a recall that came too late is not acknowledged: handleEnd (grantor.go).
//	acklast     An Ack follows the drops that the holder's set has caused: renewLease (grantor.go).
//	supervisor  A command's deadline is enforced outside this process: the Leash effect.
//	amnesia     A holder that has given up on a grantor reconnects as a new incarnation: Frame.Session, abandonGrantor
//	            (abandon.go).
//	discard     An outcome that the owner has discarded is ignored when its holder sends it again: discardedSpans
//	            (rerun.go).
//
// The implementation adds the following to the model:
//
//   - Warrants.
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
//   - A claim does not carry its outcome. The outcome is resent with each full set.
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
// # Stealing
//
// A node with free cores asks one victim at a time. It picks two random peers from the nearest level that it believes
// to have surplus work, and asks the better one. After a failed try, it ignores the few tasks that other thieves have
// prefetched, provided that some peer has a lot of work. The thief first asks for one task per free core, and the
// request doubles as tasks finish. The victim grants at most half of its surplus, measured in estimated time,
// least-served job first. After three failed tries, the thief stops asking and leaves a standing offer at a few fixed
// peers at each distance, its lifelines. The first grant consumes the offer. (Lifelines: Saraswat et al., PPoPP 2011.
// Stealing half: Hendler and Shavit, PODC 2002.)
// When a peer asks for tasks that came from it, they are handed back; tasks are never
// granted up their own chain of leases.
//
// In a recursion, work appears and disappears faster than gossip spreads. A thief that has recently seen a child therefore
// turns to its lifelines at once, nearest first (lifelines.go). The victim takes its shallowest child out of the engine's
// deques (children.go). A child with a long argument crosses a slow link only if it is old enough to be worth the transfer
// (childcost.go). A node whose workers are all busy with children takes no further subtree (saturation.go), and a
// subtree that makes progress gets no second attempt (subtrees.go).
//
// In a large cluster, a thief asks a member that is nearer than the source of the work, and that member asks on behalf
// of all thieves that wait for it (relay.go). A home node with a million tasks is thus dialled by dozens of nodes
// instead of thousands.
//
// A task moves if it would start sooner at the thief than at the victim (cost.go). A task that has waited for two round
// trips plus 50 ms moves to a free core in any case. Offers are answered nearest first, and a victim without work
// suggests other candidates. A home node that cannot run its own tasks invites members to steal them (invite.go). An
// invited member asks that node next, even if other peers have more work, and even if commands hold all its cores
// (oversubscribe.go).
//
// Nodes may differ in speed (speeds.go). Near the end of a job, a node gets a task only if faster cores would not finish
// it first (finishtime.go). A job with no queued tasks starts second attempts at the tasks on slow nodes (stragglers.go)
// and at its slowest tasks (hedge.go), if they may run twice. A peer that lacks the files of a carried command hands it
// back, or stops it when a core elsewhere becomes idle (coldpeers.go).
//
// A node on which too many outputs are waiting for delivery accepts no more work of any kind, because these outputs are
// never deleted and every task may add another (cordon.go). A cordoned node does not start its own tasks either.
//
// # Wrong estimates
//
// Run times are estimated from earlier tasks of the same command or function, round trips from heartbeats, and
// bandwidth from earlier transfers (100 MiB/s until the first). These estimates may be wrong by any factor, and two
// rules correct the consequences. A batch of short calls is split if it is still running after 10 ms (curtail.go). A
// grantor that has had an idle core for a second, or has offers from peers with idle cores, recalls some of the granted
// tasks that have not started (rebalance.go).
//
// # Where tasks run
//
// A job specifies the nodes on which it may run (Where). Every grantor checks this before it grants a task, and the
// node that runs the task checks it again. A node that lacks the program or the directory is excluded (startfailure.go,
// handback.go). A peer must prove that it has the job's directory before the first grant over each channel (prove.go).
//
// A free core goes to the tenant that is furthest below its weighted share (tenants.go). If its task needs more cores
// or memory than are free, resources are reserved for it as they become free (reserve.go). If a job has an owner, a
// `filch run`, the owner executes the tasks that start on the home node (owner.go).
//
// A waiting task competes for a machine in the same way wherever it was submitted. If a free core is not enough for it,
// its home node bids on the machines that fit (bids.go, turns.go). A line decides who gets memory, a device or room under
// a limit next (lines.go, limitlines.go). Requests that no machine can meet are reduced or refused (feasible.go).
//
// A command that exits just as it is preempted either keeps that outcome or restarts, but never both. After two
// requeues, a command that is not a filler is protected until it has run for as long as its discarded attempts
// together. When memory is short, commands without a reservation stop first, then those whose limit exceeds their
// reservation, and within each group the newest command of the tenant that most exceeds its share.
//
// A job can prefer some of the nodes that may run it (prefer.go), and can limit the rate at which its tasks start
// (ratelimit.go). A cluster-wide resource is counted by the home node that has it (clusterresources.go). Home nodes
// jointly enforce the ceilings of tenants (ceilings.go). Tasks can be required to start together (gang.go), and
// capacity can be reserved for jobs that start later (scheduled.go).
//
// A function that waits for children on other nodes frees its core for other tasks (blocked.go).
//
// # Shares of the cluster
//
// The cluster shares its cores like one fair scheduler, although no node knows all jobs. A home node knows how many
// cores its own jobs hold anywhere, and that number divided by their weight is their service (service.go). It grants
// its least-served job first, tenants before jobs, and reports its service to the nodes that hold its tasks. A thief
// with a free core makes a conditional offer to the home node that seems furthest behind, which checks the condition
// against its current service (rivals.go). A job that is far behind invites thieves instead of waiting for gossip
// (catchup.go). If cores do not come free, it reclaims some (reclaim.go). Children count for their root job
// (descendants.go). Invitations go to at most 32 nearby nodes. While jobs compete, thieves do not prefetch tasks that
// take more than about 0.3 s.
//
// A home node weighs as much as its heaviest job, but never more than a job of nice 0. A tenant that the nodes declare
// has its weight once, however many home nodes have its jobs (accounts.go). Only the top level of tenants and only
// cores are shared in this way; each machine divides its other resources by the same weights. No grant depends on the
// estimate of a fair share that users see (fairshare.go).
//
// # Explaining
//
// The home node keeps an event log of each job (eventlog.go). Other nodes keep a log of the tasks that they have
// sub-granted. To explain a task, a client follows the tree of leases and asks each node (explain.go). Waiting and
// run times are measured on the node where they occur (times.go).
//
// # Parts
//
// Core consists of several types. Each has its own state, which the rest of Core changes only through methods
// (owners_test.go):
//
//	machine            the local resources and who may use them; it sees waiting work through tenantWork and
//	                   workProvider
//	home, job          the local jobs, and how many of their tasks may be out
//	peerSelector       the members of the cluster, and which of them to ask for work
//	holder, uplink     the tasks that this node holds for other home nodes
//	grantor, downlink  the tasks that peers hold from this node
//	peerMetrics        metrics and event logs, which are only reported
//	stepContext        the time and effects of the current step, and the pending checks
//
// # Invariants
//
// If Config.Check is set, every step asserts these invariants (invariant.go):
//
//   - The queued, held and committed tasks partition each job.
//   - A task without an outcome is held if and only if a hold covers it.
//   - Slots are disjoint.
//   - A sub-granted piece is held by exactly the peer to which it was granted.
//   - Cores are reserved only for tasks that could start on them.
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
//   - Relying on redirects (NoWork.Ask) to relieve a home node that every thief asks. The redirect comes after the
//     connection that it should have saved, and all thieves then ask the peer that it names.
//   - Starting each call separately, or limiting more tightly how many tasks a thief may hold, so that wrong estimates
//     do no harm. The first costs a step per short call, and the second costs round trips. Bad placements are corrected
//     afterwards instead.
//   - Asking for more tasks than the waiting peers want, on the grounds that they will ask again. The demand of two
//     nodes that ask each other would grow without limit.
//   - Announcing service in load news. It would arrive seconds late, and send all thieves to the same home node.
//   - Letting thieves choose by their own, possibly stale, information, without a condition in the offer. Traffic
//     across racks tripled.
//   - Counting only leases as service. Short tasks are prefetched and mostly wait, so their jobs got almost no cores.
//     Some history helps even for long tasks: without it, the job with the longest tasks keeps every chance gain.
//   - Consensus among grantors. Only the home node commits, so there is nothing to agree on.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package core
