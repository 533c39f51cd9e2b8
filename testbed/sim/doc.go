// Package sim runs whole clusters of steal/core in virtual time, injects faults that a seed selects, and checks filch's
// promises at every step. It is modelled on TigerBeetle's VOPR.
//
// The package uses no goroutines, no real clock and no map order. A world is a heap of events, and the seed determines
// all of them, so a failure can be reproduced exactly. TestSimulation prints the command that reproduces a failure, and
// the history of the task concerned.
//
//   - world.go: events, nodes and time. Each node has its own drifting clock.
//   - network.go: connections that stall, break and duplicate frames. Each stream of an epoch delivers its frames in
//     order, but the streams are not ordered with each other.
//   - engine.go: cores and run times. Commands are killed when their lease expires even if their node is frozen, but
//     functions are not.
//   - faults.go: the fault injector.
//   - flaps.go: links that drop repeatedly, and jobs that wait for silent nodes (theme "flaps", and all seeds from 2³²).
//   - journal.go: the journals of durable jobs. In the theme "journals", crashes lose unsynced writes and disks fill
//     up.
//   - variations.go: scarce memory, missing programs, functions that leave cores idle, and cancellation of single
//     tasks.
//   - preempt.go, tenants.go, ceilings.go: preemption, and the shares and ceilings of tenants (theme "tenants").
//   - gangs.go: tasks that start together or not at all (theme "gangs").
//   - timed_test.go: jobs that start at a certain time.
//   - placement.go: preferences, rate limits and reserved nodes (theme "places").
//   - carried.go: carried jobs, with and without a snapshot, whose owner keeps or discards each outcome (theme
//     "carried", and also "operators" and "replicas").
//   - coldpeers.go: carried commands that wait for their files, are handed back, or are stopped and restarted.
//   - operators.go: nodes that are cordoned, resized, taken back by their owners, or short of memory or disk space
//     (theme "operators").
//   - replicas.go: durable jobs that are restored late, are halted, or wait for other jobs (theme "replicas").
//   - recursions.go: functions that spawn and export children (theme "recursions").
//   - runs.go, runs_peers.go, runs_worlds.go: "filch run" processes on nodes that crash, stall and restart (TestRuns).
//   - check.go: the checks of the promises. Every message begins with the name of the violated promise.
//   - constraints.go: the checks of where tasks may run.
//   - idlecores.go: the check that no task waits beside an idle core without a true reason, in long series of jobs.
//   - smalljobs_test.go: small jobs of commands beside slow machines (make unequal).
//   - scenario.go: the nodes, jobs and faults that a seed selects.
//   - events_test.go: the check that some world sends each of the scheduler's events.
//
// A second, leaner simulation has thousands of nodes and no faults. It measures how fast work spreads, how far it
// travels, and how much that costs (make scale).
//
//   - scale_world.go: the nodes, and frames that wait for links and for the receiver's event loop.
//   - scale_queue.go: the event queue.
//   - scale_costs.go: the cost of each operation, with the measurements behind it.
//   - scale_gossip.go: load news. Each node uses only the news that it has received.
//   - scale_load.go: the workloads, which are bags and trees of tasks, and the check that each task is committed once.
//   - scale_files.go: the input files of tasks.
//   - scale_stats.go: the counters.
//   - scale_starvation.go: the check that no job stays far below its share of the cluster.
//   - scale_fair_test.go, scale_short_test.go: fair shares, compared with a central scheduler (make fair).
//   - unequal_test.go: small clusters of machines with different speeds (make unequal).
//
// A third simulation (turns.go) is a small lab in which jobs compete for devices, memory and room under ceilings.
//
// All three simulations can hash their steps, to compare the scheduler's behavior between two commits (stephash_test.go).
// CONTRIBUTING.md explains the test flags -hashes and -steps.
//
// # Results of the large simulation
//
// All work starts on one node, and run times are log-normal with σ = 0.5. The bag has a million independent tasks. The
// tree has 1,070,256 tasks: the root has 100 children, and every other task has 3.6 on average, down to the eighth
// generation. The lower bound on the makespan is max(total work ÷ cores, critical path) + diameter × round trip. The
// column "list" is bound ÷ makespan for an ideal list scheduler, which sees every task and every core at once and has
// no overhead.
//
//	nodes, case           makespan   bound     bound ÷ makespan   list     peers that home    frames to home   home's loop   frames    dials
//	                                                                       granted to         a second         is busy       a task
//	 1,000, bag, 1 s      254.6 s    250.0 s   0.982              0.983    69                  4,311           2.8 %          5.6       15,449
//	 1,000, bag, 50 ms    12.87 s    12.51 s   0.972              0.978    68                 17,334           14 %           2.6       12,076
//	 1,000, tree, 1 s     278.6 s    267.4 s   0.960              0.968    28                      8           0.1 %          4.6       24,871
//	 1,000, tree, 50 ms   17.2 s     13.4 s    0.776              0.968    61                    431           2 %            2.6       22,810
//	10,000, bag, 1 s      30.9 s     25.0 s    0.811              0.811    82                  9,070           7 %            7.9      171,599
//	10,000, bag, 50 ms    2.56 s     1.25 s    0.490              0.779    86                 21,410           29 %           3.9      112,773
//	10,000, tree, 1 s     50.4 s     26.7 s    0.530              0.720    35                     39           0.9 %         16.5      258,763
//	10,000, tree, 50 ms   6.84 s     1.34 s    0.196              0.722    12                    191           0.8 %          8.3      236,000
//
// On 10,000 nodes, a million tasks of 1 s are only 25 tasks per core. From 0.22 s to 24.4 s, 99 % of the cores are
// busy. The remaining time until 30.9 s is spent on long tasks that started late; the longest task takes 11.2 s. The
// list scheduler has this tail too, so a ratio of 0.95 is out of reach for so few tasks on so many nodes.
//
// Short tasks and trees lose time in their tail, which consists of many small steals between nodes that each hold up to
// a second of work. A node trusts a report of surplus for up to 10 s after the surplus is gone. On 10,000 nodes, two
// thirds of the dials for the bag of 1 s therefore happen after its last task has started. The tree of 1 s has to grow
// first, and occupies half of the cores after 5.3 s. It occupies 99 % of them until 10.6 s, and half of them until 37.5
// s. The tree of 50 ms finishes before its work reaches most of the cores.
//
// # Rejected alternatives
//
// Thieves ask through relays so that the home does not have to accept a connection from each of them
// (steal/internal/thief/relay.go). These alternatives were rejected:
//
//   - Letting every thief dial the home. Each dial costs the home 1 ms, and the bag of 1 s reaches only 0.585 of the
//     bound on 10,000 nodes.
//   - Letting the home redirect thieves. The redirect comes after the dial that it is meant to save.
//   - Announcing a rack's first surplus as urgent news within the rack. That does not change which nodes dial.
//   - Letting a middle request work for all thieves that have asked it recently. Middles then take more and more work
//     for each other, until it reaches the leaves of the tree of leases, where no node may lend it on. On 500 nodes the
//     job takes 152 s instead of 35 s.
//   - Letting a middle request work for its waiting thieves from any peer that is reported to have a surplus. It finds
//     none, and the job takes 88 s. A middle must both count the waiting thieves and ask the peer that last gave it
//     work.
//   - Retaining offers while their middle tries a second time. That delays the end of short jobs: tasks of 50 ms on 200
//     nodes reach 0.65 of the bound instead of 0.79.
package sim
