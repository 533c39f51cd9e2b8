package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/filchsched/filch/exec/task"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/doctor"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/topology"
)

// A schedulerStats is a snapshot of the scheduler's statistics.
type schedulerStats struct {
	stats           core.Stats
	givenTasks      []core.GivenCount
	times           map[task.Kind]core.KindTimes
	offerRTTByLevel map[uint8]core.Histogram
	grantedByLevel  map[uint8]uint64
}

// readSchedulerStats returns the scheduler's statistics.
func (n *Node) readSchedulerStats(ctx context.Context) (schedulerStats, error) {
	var p schedulerStats
	if err := n.work.driver.Ask(ctx, func(c *core.Core) {
		p = schedulerStats{c.Stats(), c.Given(), c.Times(), c.Asks(), c.Handed()}
	}); err != nil {
		return schedulerStats{}, apierr.From(err)
	}
	return p, nil
}

// Steals returns the numbers of tasks that this node has stolen from other nodes, and that they have stolen from it,
// since it started. A task that was passed on to a third node counts as stolen on the node that ran it, and as given on
// the node that passed it on. It also returns how often the node's workers have stolen from each other.
func (n *Node) Steals(ctx context.Context) (control.Steals, error) {
	if err := (api{n}).checkReady(); err != nil {
		return control.Steals{Steals: []control.Steal{}}, err
	}
	p, err := n.readSchedulerStats(ctx)
	return n.steals(&p), err
}

// Steals implements control.Backend.
func (a api) Steals(ctx context.Context) (control.Steals, error) { return a.node.Steals(ctx) }

// TryLimits implements control.JobBackend.
func (api) TryLimits(ctx context.Context) control.Limits { return doctor.TryLimits(ctx) }

func (n *Node) steals(p *schedulerStats) control.Steals {
	s := control.Steals{Steals: []control.Steal{}}
	members := make(map[string]Member)
	for _, m := range n.Members() {
		members[m.ID] = m
	}
	self := n.self.identity.ID().String()
	name := func(id core.PeerID) string {
		if id == "" {
			return "(others, earlier)"
		}
		return cmp.Or(members[string(id)].Name, string(id))
	}
	// A run is shown under the name of its node if that is known. Its own name and command are in other fields.
	home := func(x *control.Steal, id, node core.PeerID) {
		x.HomeID, x.Home = string(id), name(id)
		if session.IsRun(id) && node != "" {
			x.Home = name(node)
		}
	}
	taken := n.work.tally.Stolen()
	for k, t := range taken {
		x := control.Steal{
			Thief: n.config.Name, ThiefID: self, Victim: name(k.From), FromID: string(k.From), Level: cmp.Or(members[string(k.From)].Level, "-"),
			Job: t.Job, Runs: t.Runs, Tasks: t.Tasks, Failed: t.Failed, Seconds: t.Ran.Seconds(),
		}
		node := k.From
		if !t.Direct {
			node = ""
		}
		home(&x, k.Home, node)
		s.Steals = append(s.Steals, x)
	}
	for _, g := range p.givenTasks {
		x := control.Steal{
			Thief: name(g.To), ThiefID: string(g.To), Victim: n.config.Name, FromID: self, Level: cmp.Or(members[string(g.To)].Level, "-"),
			Tasks: g.Tasks, Failed: g.Failed, Seconds: g.Ran.Seconds(),
		}
		if k, known := n.work.runs.ByJob(g.Job); known {
			x.Job, x.Runs = k.Name, k.Runs
		} else if j := n.work.table.Job(g.Job); j != nil {
			x.Job, x.Runs = j.Title, j.Name
		}
		home(&x, g.Home, "")
		s.Steals = append(s.Steals, x)
	}
	slices.SortFunc(s.Steals, func(a, b control.Steal) int {
		return cmp.Or(levelOrder(a.Level)-levelOrder(b.Level), cmp.Compare(b.Tasks, a.Tasks), cmp.Compare(a.ThiefID, b.ThiefID), cmp.Compare(a.HomeID, b.HomeID))
	})
	if n.work.engine != nil {
		s.Workers = make(map[string]uint64)
		for level, count := range n.work.engine.Steals() {
			s.Workers[level.String()] = count
		}
	}
	c := &p.stats
	s.Totals = map[string]uint64{
		"granted": c.Granted, "stolen": c.Stolen, "handed_back": c.HandedBack, "leases_expired": c.LeasesExpired,
		"duplicate_outcomes": c.DuplicateOutcomes, "forged_outcomes": c.ForgedOutcomes, "frozen_steps": c.FrozenSteps,
	}
	return s
}

// levels lists the distance levels at which another node can be, nearest first.
var levels = []string{gossipcore.LevelHost.String(), gossipcore.LevelRack.String(), gossipcore.LevelZone.String(), gossipcore.LevelRemote.String()}

// levelOrder returns a sort key that puts near levels first.
func levelOrder(level string) int { return 1 + slices.Index(levels, level) }

// levelName returns the name of a level that the scheduler uses. An unknown level counts as the farthest.
func levelName(level uint8) string {
	if name := gossipcore.Level(level).String(); slices.Contains(levels, name) {
		return name
	}
	return levels[len(levels)-1]
}

// collect exports the metrics about tasks. No label identifies a peer or a task.
func (w *work) collect(n *Node, m metricWriter) {
	for _, c := range w.table.Counts() {
		m.counter("tasks_total", "Finished tasks that were submitted to this node, by kind and state.", c.N, []string{"kind", "state"}, string(c.Kind), c.State.String())
	}
	for kind, waiting := range w.table.Waiting() {
		m.gauge("queue_tasks", "Unfinished tasks that were submitted to this node, whether waiting or running on any node, by kind.", float64(waiting), []string{"kind"}, string(kind))
	}
	running, ended := w.tally.Counts()
	for kind, count := range running {
		m.gauge("running_tasks", "Tasks running on this node, including stolen tasks, by kind.", float64(count), []string{"kind"}, string(kind))
	}
	for k, count := range ended {
		m.counter("executed_tasks_total", "Task attempts that finished on this node, including stolen tasks, by kind and state.", count, []string{"kind", "state"}, string(k.Kind), k.State.String())
	}
	m.gauge("busy_cores", "Cores in use by tasks.", float64(w.tally.BusyCores()), nil)
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	if p, err := n.readSchedulerStats(ctx); err == nil {
		n.collectSteals(m, &p)
		collectTimes(m, &p, w.decider.decisionCounts())
	}
	w.decider.collect(m)
	w.collectDriver(m, w.driver.Stats())
	const files = "Bytes of input files transferred between nodes for --carry, by direction."
	in, out := w.transfers.FolderBytes()
	m.counter("files_bytes_total", files, in, []string{"dir"}, "in")
	m.counter("files_bytes_total", files, out, []string{"dir"}, "out")
}

// collectSteals counts stolen tasks by distance, without naming peers.
func (n *Node) collectSteals(m metricWriter, p *schedulerStats) {
	all := n.steals(p)
	stolen := make(map[[2]string]uint64)
	for _, level := range levels {
		stolen[[2]string{level, "ran"}], stolen[[2]string{level, "failed"}], stolen[[2]string{level, "given"}] = 0, 0, 0
	}
	for _, s := range all.Steals {
		if s.ThiefID == n.self.identity.ID().String() {
			stolen[[2]string{s.Level, "ran"}] += s.Tasks - s.Failed
			stolen[[2]string{s.Level, "failed"}] += s.Failed
		} else {
			stolen[[2]string{s.Level, "given"}] += s.Tasks
		}
	}
	for k, count := range stolen {
		m.counter("steals_total", "Tasks that this node ran for other nodes (ran, failed) or gave to them (given), by distance level.", count, []string{"level", "result"}, k[0], k[1])
	}
	for level := topology.LevelCore; level <= topology.LevelHost; level++ {
		m.counter("worker_steals_total", "Steals of Go calls between this node's workers, by distance level.", all.Workers[level.String()], []string{"level"}, level.String())
	}
	t := all.Totals
	m.counter("granted_tasks_total", "Tasks handed to other nodes, including stolen tasks that were passed on.", t["granted"], nil)
	m.counter("stolen_tasks_total", "Tasks that this node stole from other nodes.", t["stolen"], nil)
	m.counter("handed_back_tasks_total", "Tasks handed back before they started.", t["handed_back"], nil)
	m.counter("duplicate_outcomes_total", "Results that arrived for a task that already had an outcome.", t["duplicate_outcomes"], nil)
	m.counter("forged_outcomes_total", "Task reports rejected because they had no valid proof that this node assigned the task.", t["forged_outcomes"], nil)
	m.counter("leases_expired_total", "Leases that expired because the node running the tasks stopped answering.", t["leases_expired"], nil)
	m.counter("frozen_steps_total", "Number of times this process detected that it had been suspended.", t["frozen_steps"], nil)
}

// collectTimes exports the histograms of waiting, running and stealing times, and the counts of placements.
func collectTimes(m metricWriter, p *schedulerStats, decided map[string]uint64) {
	for _, k := range []task.Kind{task.KindFunc, task.KindProc} { // export both kinds even before their first task
		if _, ok := p.times[k]; !ok {
			p.times[k] = core.KindTimes{}
		}
	}
	started := uint64(0)
	for k, t := range p.times {
		m.histogram("queue_wait_seconds", "Time that tasks waited on this node before they started on it, by kind.", &t.Waits, []string{"kind"}, string(k))
		m.histogram("task_duration_seconds", "Run time of tasks on this node, including stolen tasks and excluding stopped tasks, by kind.", &t.Runs, []string{"kind"}, string(k))
		started += t.Waits.Count()
	}
	asks, handed := make(map[string]core.Histogram), make(map[string]uint64)
	for _, l := range levels {
		asks[l], handed[l] = core.Histogram{}, 0
	}
	for l, h := range p.offerRTTByLevel {
		sum := asks[levelName(l)]
		sum.Add(&h)
		asks[levelName(l)] = sum
	}
	for l, h := range asks {
		m.histogram("steal_rtt_seconds", "Time that other nodes took to answer this node's requests for tasks, by distance level.", &h, []string{"level"}, l)
	}
	for l, n := range p.grantedByLevel {
		handed[levelName(l)] += n
	}
	const help = "Task placements by this node, made by stealing or by Decide, by distance level of the chosen node."
	started += decided["here"]
	m.counter("decisions_total", help, started, []string{"where"}, "here")
	for l, n := range handed {
		m.counter("decisions_total", help, n+decided[l], []string{"where"}, l)
	}
}

// collectDriver exports the driver's counters.
func (w *work) collectDriver(m metricWriter, s steal.Stats) {
	m.counter("transfer_bytes_total", "Bytes of task traffic between nodes (assignments, heartbeats, arguments and outputs), by direction.", s.ControlIn+s.DataIn, []string{"dir"}, "in")
	m.counter("transfer_bytes_total", "Bytes of task traffic between nodes (assignments, heartbeats, arguments and outputs), by direction.", s.ControlOut+s.DataOut, []string{"dir"}, "out")
	m.counter("steal_frames_total", "Work-stealing protocol messages, by direction.", s.FramesIn, []string{"dir"}, "in")
	m.counter("steal_frames_total", "Work-stealing protocol messages, by direction.", s.FramesOut, []string{"dir"}, "out")
	m.counter("steal_heartbeats_sent_total", "Heartbeats and heartbeat replies sent by the work-stealing protocol.", s.BeatsOut, nil)
	m.counter("steal_offers_sent_total", "Work-stealing protocol messages sent to find or advertise work. An idle cluster sends none.", s.OffersOut, nil)
	m.counter("steal_steps_total", "Steps executed by the scheduler's state machine.", s.Steps, nil)
	m.counter("steal_late_steps_total", "Scheduler steps that ran at least 100 ms late.", s.LateSteps, nil)
}
