// Package sim runs whole clusters of steal/core in virtual time, injects faults by seed, and checks filch's
// promises at every step. (The model is TigerBeetle's VOPR.)
//
// It has no goroutine, no clock and no map order: a world is a heap of events, and the seed determines a run
// completely. A seed that fails fails again, with the same events; TestSimulation prints the command for that
// and the history of the task.
//
//   - world.go: events, nodes, time; each node has a clock of its own that drifts
//   - network.go: channels that are FIFO per epoch and stream, that stall, break
//     and duplicate; streams are unordered with each other
//   - engine.go: cores and run times; commands die at their leash even while
//     their node is frozen, functions do not
//   - faults.go: the fault injector
//   - journal.go: journals of durable jobs; in the theme "journals" a crash loses what is not synced, and disks are full
//   - variations.go: conditions of some worlds: little memory, missing programs, idle cores of
//     running tasks, cancelled spans
//   - preempt.go, tenants.go: commands that are frozen and taken back, and the shares of tenants (theme "tenants")
//   - gangs.go: tasks that start together or not at all (theme "gangs")
//   - timed_test.go: jobs that start at a certain time
//   - placement.go: preferences, rates, and nodes that are kept for some jobs (theme "places")
//   - runs.go, runs_peers.go, runs_worlds.go: runs beside nodes that end, stop and come back (TestRuns)
//   - check.go: the promises; every complaint begins with the promise's name
//   - constraints.go: the promises about where tasks may run
//   - scenario.go: the choices of a seed
//
// A second, leaner world has thousands of nodes without faults. It measures how fast work spreads, how near,
// and at what cost (make scale):
//
//   - scale_world.go: nodes with frames that wait for links and for the peer's loop
//   - scale_queue.go: its events, without closures
//   - scale_costs.go: the cost of every operation, with the sources
//   - scale_gossip.go: load news; each node uses only the news that it has received
//   - scale_load.go: bags and trees, and the check that each task is committed once
//   - scale_stats.go: the counters
//   - scale_starvation.go: the check that no job stays far below its share of the cluster
//   - scale_fair_test.go, scale_short_test.go: fair shares, compared with a central scheduler (make fair)
//
// # What the large worlds show
//
// All work is on one node at first; run times are log-normal (σ 0.5). The bag has a million tasks. The tree has 1,070,256:
// its root has 100 children, each other task 3.6 on average, down to the eighth generation. The bound is max(total ÷ cores,
// critical path) + diameter × round trip. "List" is how near a list scheduler comes to it that knows every task and every
// core at once, and for which nothing takes time.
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
// A million tasks of 1 s are 25 for each core of 10,000 nodes. 99 % of the cores are busy from 0.22 s to 24.4 s. The rest of
// the time, until 30.9 s, belongs to the longest of the tasks that began last (the longest of all takes 11.2 s), also with the
// list scheduler. So 0.95 is out of reach for so few tasks on so many nodes.
//
// Short tasks and trees lose in their tail. They end in many small steals between nodes that hold up to a second of work
// each. A node believes for up to 10 s what it has heard of surplus that is gone: at 10,000 nodes two thirds of the dials of
// the bag of 1 s come after its last task has begun. The tree of 1 s has half of the cores busy after 5.3 s, since its work has
// to grow first, 99 % until 10.6 s, half until 37.5 s. The tree of 50 ms is over before its work reaches most of the cores.
//
// Rejected ways to spare the home the dials (steal/core/relay.go has the one that is used):
//
//   - Every thief dials the home: 1 ms of its time each, 0.585 of the bound for the bag of 1 s at 10,000 nodes.
//   - A redirect by the home: it comes after the dial that it should save.
//   - Making the first surplus of a rack urgent news there: the same nodes dial.
//   - Middles that ask for all thieves that asked lately: they take more and more for each other, and the work sinks to the
//     end of the tree of leases, where no node may lend it on (500 nodes: 152 s, not 35 s).
//   - Middles that ask for the thieves that wait, wherever surplus is believed to be: they find none (88 s). It takes both,
//     the thieves that wait and the peer that gave last.
//   - Keeping offers while their middle tries a second time: the end of short jobs suffers (50 ms at 200 nodes: 0.65, not 0.79).
package sim
