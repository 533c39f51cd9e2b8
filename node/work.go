package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/crews"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/explain"
	"github.com/filchsched/filch/node/internal/failover"
	"github.com/filchsched/filch/node/internal/follower"
	"github.com/filchsched/filch/node/internal/jobfiles"
	"github.com/filchsched/filch/node/internal/liveoutput"
	"github.com/filchsched/filch/node/internal/recorder"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/node/internal/transfer"
	"github.com/filchsched/filch/node/journal"
	"github.com/filchsched/filch/node/peaks"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/topology"
)

// work is a node's part in running tasks: the jobs submitted to it, the driver that
// steals, and who executes what.
type work struct {
	driver         *steal.Driver
	table          *home.Table
	exec           *recorder.Tally
	runs           runlist.List
	load           *loadReporter
	recorder       *recorder.Recorder
	slack          slackReporter
	decider        *decider
	files          *jobfiles.Files
	cordoned       atomic.Bool
	coreCount      func() int    // cores that are for tasks now
	membersChanged chan struct{} // has a value when a member has changed since failStranded looked

	engine     *exec.Engine       // nil without functions
	calls      *function.Executor // nil without functions
	commands   *crews.Executor
	goroutines sync.WaitGroup // for jobs to end
	transfers  *transfer.Transfers
	failover   *failover.Replicas
	explainer  *explain.Explainer
	liveOutput *liveoutput.Reader
	journal    *journal.Log   // of jobs that survive the node; nil without a data directory
	proofs     []jobProof     // of jobs that the journal had
	durableMu  sync.Mutex     // held while Durable calls look for the job of their name, or make it
	retryMu    sync.Mutex     // held while tasks to retry are chosen and submitted
	replicas   *copies.Copies // of jobs with copies; nil without a data directory, and without a network

	drainTimeout  time.Duration // Config.DrainTimeout
	closeDeadline time.Time     // when functions are left to themselves; zero: patience from close on
}

// goTracked runs f, which ends when a job does, or the table.
func (w *work) goTracked(f func()) { w.goroutines.Go(f) }

// tell passes events to the driver. Parts that are made before the driver use it.
func (w *work) tell(events ...core.Event) error { return w.driver.Tell(events...) }

// ask runs f on the scheduler's state. Parts that are made before the driver use it.
func (w *work) ask(ctx context.Context, f func(*core.Core)) error { return w.driver.Ask(ctx, f) }

func (w *work) cores() int { return w.coreCount() }

// notifyActivity notifies the goroutines that look at the node: something was submitted, began or ended.
func (w *work) notifyActivity() {
	w.load.Stir()
	w.recorder.Stir()
}

// newWork composes it. The network is there already; nothing runs yet.
func (n *Node) newWork() (*work, error) {
	w := &work{load: newLoadReporter(), coreCount: n.cores, drainTimeout: n.config.DrainTimeout, membersChanged: make(chan struct{}, 1)}
	self := core.PeerID(n.self.identity.ID().String())
	w.table = home.New(w.notifyActivity)
	w.table.Remember = n.config.Remember
	w.table.NameOf = func(p core.PeerID) string { return memberName(n, p) }
	w.table.Wanted = func() { n.exporter.notifyDemand(w.exec.BusyCores() > 0) }
	w.slack.init(n.cores)
	w.decider = newDecider(n)
	w.transfers = w.newTransfers(n)
	n.files.connect(n, w.transfers, w.table)
	w.commands = &crews.Executor{Log: n.log, Name: n.config.Name, Sandboxes: w.transfers.NewSandboxes(), Has: n.config.supplies, Users: n.config.users, Names: n.namesOf}
	if n.config.isSandboxed() {
		w.commands.Confinement = &command.Confinement{Memory: n.memory / int64(max(1, n.cores()))}
		w.commands.Sandboxes.Plain = true
	}
	var streams steal.Network = noStreams{}
	if n.network != nil {
		streams = peerStreams{n.network.wire}
	}
	w.files = jobfiles.New(jobfiles.Config{
		ID: string(self), Name: n.config.Name, Dir: n.self.dir, Limit: n.config.Snapshots, Log: n.log,
		Table: w.table, Sandboxes: w.commands.Sandboxes, Network: streams, Homes: api{n},
		Members: n.Members, NameOf: n.nameOf, Tell: w.tell, Go: w.goTracked,
	})
	w.table.Stage, w.commands.PassOn = w.files, w.files.Remote.PassToOrigin
	if n.self.dir != "" {
		w.commands.Peaks = peaks.At(filepath.Join(n.self.dir, peaks.FileName))
	}
	kinds := map[task.Kind]steal.Executor{task.KindProc: w.commands}
	if n.knowsFunctions() {
		var err error
		if w.engine, err = exec.New(exec.Config{Workers: n.cores(), Log: n.log, Idle: w.slack.setIdle}); err != nil {
			return nil, fmt.Errorf("tasks: %w", err)
		}
		w.engine.WeighTenant(function.Tenant, n.config.peersWeight())
		w.calls = function.New(self, &n.functions, w.engine)
		w.calls.Owner, w.calls.Has = n, n.config.supplies
		w.calls.Own = func(p core.Piece) function.Local { return w.table.Local(p.Job) }
		kinds[task.KindFunc] = w.calls
	}
	w.exec = recorder.NewTally(self, home.Owners{Table: w.table, Executor: executorsByKind(kinds)}, w.notifyActivity)
	w.exec.NodeCores, w.exec.Runs, w.exec.OwnJob = n.cores, &w.runs, w.table.Job
	w.slack.exec.Store(w.exec)
	w.recorder = w.newRecorder(n)
	if err := w.openReplicas(n, self); err != nil {
		w.close()
		return nil, fmt.Errorf("job replicas: %w", err)
	}
	w.failover = w.newFailover(n)
	restored, err := w.restore(n, self)
	if err != nil {
		w.close()
		return nil, fmt.Errorf("jobs: %w", err)
	}
	config := n.coreConfig(self)
	config.Restored = restored
	w.driver, err = steal.New(steal.Config{
		Core: config, Network: streams, Executor: w.exec, Home: learner{w.table, w.decider}, Clock: proc.Clock, Logger: n.log, Speaks: n.protocolVersions,
		Spare: freeTempBytes, Backlog: func(on bool) { w.reportBacklog(n, on) },
	})
	if err != nil {
		w.close()
		return nil, fmt.Errorf("tasks: %w", err)
	}
	w.explainer = w.newExplainer(n)
	w.liveOutput = w.newLiveOutput(n)
	w.table.Begin(w.driver)
	w.recorder.Restore()
	if datadir.IsCordoned(n.self.dir) {
		w.setCordon(true)
	}
	return w, nil
}

// coreConfig is what the state machine is told of this node.
func (n *Node) coreConfig(self core.PeerID) core.Config {
	c := core.Config{
		ID: self, Incarnation: n.self.incarnation, Key: n.self.taskKey, Seed: seed(),
		Cores: n.cores(), Memory: n.memory, Has: n.config.supplies, Kinds: fit.Kinds(n.kinds()), Guests: session.IsRun, PeersNice: n.config.PeersNice, Shares: n.config.shares,
		Log:  func(at time.Duration, line string) { n.log.Debug("tasks: "+line, "at", at) },
		Warn: func(line string) { n.log.Warn(line) },
	}
	c.Labels = fit.Labels(n.config.Labels, runtime.GOOS, runtime.GOARCH)
	return c
}

// seed is for choices that need not be secret, and shall not be those of others.
func seed() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// begin runs the parts.
func (w *work) begin(n *Node, begin func(string, func(context.Context) error)) {
	begin("tasks", w.driver.Run)
	begin("jobs", w.table.Run)
	begin("history", func(ctx context.Context) error { return n.whenReady(ctx, func() error { return w.recorder.Run(ctx) }) })
	w.watchProofs()
	if len(n.config.Accept) > 0 {
		w.goTracked(command.SweepScratch) // a killed node may have left much, and no command may come
	}
	begin("files of jobs", w.files.Run)
	if w.replicas != nil {
		begin("copies of jobs", w.replicas.Run)
		w.failover.Resume()
	}
	begin("cores", func(ctx context.Context) error { return n.followCores(ctx, topology.WorkersNow) })
	begin("memory", func(ctx context.Context) error { return w.followMemory(ctx, n, new(proc.Pressure).Short) })
	if w.engine != nil {
		begin("children for peers", func(ctx context.Context) error { return n.exporter.run(ctx, n) })
		begin("cores of children", w.reportSpawning)
		begin("idle cores", func(ctx context.Context) error { return w.slack.run(ctx, w) })
		begin("cannot check for calls that no node can run", n.failStranded)
	}
	if hashes := n.functionHashes(); len(hashes) > 0 {
		_ = w.driver.Tell(core.Functions{Hashes: hashes})
	}
	if n.network != nil {
		begin("members of stealing", follower.New(n.network.cluster, w.driver.Tell, w.memberChanged).Run)
		begin("former members", w.recorder.FollowMembers)
		begin("explain", w.explainer.Serve)
		begin("questions of members", n.serveMembers)
		begin("files for members", w.transfers.Serve)
		begin("files in results", n.files.serveResults)
		begin("results that stay", n.serveRetained)
		begin("load", func(ctx context.Context) error {
			return w.load.run(ctx, n.loadNow, func(l gossipcore.Load) { n.network.cluster.SetLoad(l) })
		})
	}
}

// drain hands back what has not started, and waits until nothing runs here and nothing is owed to
// others, nor at peers for a run of this machine, or ctx is done. Nothing is taken any more.
func (w *work) drain(ctx context.Context) error {
	w.closeDeadline = time.Now().Add(w.drainTimeout)
	w.table.Refuse()
	if err := w.driver.Tell(core.Drain{}); err != nil {
		return nil // it has ended
	}
	others := ""
	if again.Until(ctx, time.Millisecond, 50*time.Millisecond, func() (bool, error) {
		var held uint64
		if w.driver.Ask(ctx, func(c *core.Core) { held = c.Held() + w.runs.TasksAway(c) }) != nil {
			return ctx.Err() == nil, ctx.Err() // held may be written yet; without an end of ctx the driver has ended
		}
		others = fmt.Sprintf(", and %d tasks of other nodes were unfinished", held)
		return held == 0 && w.exec.BusyCores() == 0, nil
	}) != nil {
		return fmt.Errorf("stopped waiting for tasks to finish: tasks were still running on %d cores%s", w.exec.BusyCores(), others)
	}
	return nil
}

// unfinishedJobs counts the jobs of this node that have not ended.
func (w *work) unfinishedJobs() (jobs int) {
	for _, j := range w.table.Jobs() {
		if j.Ended().IsZero() {
			jobs++
		}
	}
	return jobs
}

// close ends what executes, after the driver has ended: no command outlives the node.
func (w *work) close() {
	w.goroutines.Wait()
	w.closeFunctions()
	w.commands.Close()
	w.transfers.Wait()
	w.recorder.Close()
	if w.journal != nil {
		_ = w.journal.Close() // what counts is synced
	}
}

// cancelGracePeriod is what functions have at least to return in after their contexts have ended.
const cancelGracePeriod = 500 * time.Millisecond

// closeFunctions cancels the functions that run and waits for them until the node has to have ended. One that goes on
// cannot be stopped: it is named, and left to itself.
func (w *work) closeFunctions() {
	if w.calls != nil {
		w.calls.Close()
	}
	if w.engine == nil {
		return
	}
	if w.closeDeadline.IsZero() {
		w.closeDeadline = time.Now().Add(w.drainTimeout)
	}
	ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(w.closeDeadline), cancelGracePeriod))
	defer cancel()
	if w.engine.CloseWithin(ctx) != nil {
		w.commands.Log.Warn("functions are still running after the node shut down: make them return when their context is cancelled",
			"functions", strings.Join(w.calls.Running(), ", "))
	}
}

// Session implements control.Backend.
func (a api) Session(ctx context.Context, conn net.Conn) error { return a.node.Session(ctx, conn) }

// Files implements control.Backend.
func (a api) Files(ctx context.Context, conn net.Conn) error { return a.node.Files(ctx, conn) }

// Files serves a connection of a run that has files for peers: it waits for one peer, and passes on what both say. The connection is closed when Files returns.
func (n *Node) Files(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	return n.whenReady(ctx, func() error { return n.work.transfers.HandOver(ctx, conn) })
}

// Session serves the connection of a "filch run" that has its job's home at this node, until it ends or ctx is done. It is closed when Session
// returns.
func (n *Node) Session(ctx context.Context, conn net.Conn) error {
	if !n.isReady() {
		conn.Close()
		return errNotReady
	}
	desk := session.Desk{Table: n.work.table, Came: n.registerRun, Away: n.work.remoteTasks, Past: n.pastJob, Leaving: n.stopping, Check: n.checkRun}
	return desk.Serve(ctx, conn)
}

// checkRun implements session.Desk.Check.
func (n *Node) checkRun(t *core.Terms, header []byte) error {
	h, err := command.DecodeHeader(header)
	t.Carries = err == nil && h.Carry != nil
	return n.checkClusterResources(t, 0)
}

// pastJob returns the name of a job of an earlier process of this node.
func (n *Node) pastJob(number uint64) (core.JobID, bool) {
	start := number >> 32
	return core.JobID{Home: core.PeerID(n.self.identity.ID().String()), Seq: number}, start > 0 && start < n.self.incarnation
}

// remoteTasks returns how many tasks of a job peers have.
func (w *work) remoteTasks(ctx context.Context, id core.JobID) (tasks uint64, err error) {
	err = w.driver.Ask(ctx, func(c *core.Core) { tasks = c.Away(id) })
	return tasks, err
}

// Guest refuses the connection of a "filch run" of the first release, which then runs its commands by itself.
//
// Deprecated: use Session.
func (n *Node) Guest(_ context.Context, conn net.Conn) error {
	conn.Close()
	return errors.New(`this node does not support "filch run" from the first release of filch: upgrade the filch program that you ran`)
}

// cores is how many cores are for tasks now.
func (n *Node) cores() int {
	if c := n.resized.Load(); c > 0 {
		return int(c)
	}
	return n.workers
}

// Resize changes how many cores are for tasks, from 1 on. What runs is not stopped.
func (n *Node) Resize(workers int) error {
	if workers < 1 || workers > maxWorkers {
		return fmt.Errorf("workers: %d is not between 1 and %d", workers, maxWorkers)
	}
	if !n.isReady() {
		return errNotReady
	}
	if n.work.engine != nil {
		if err := n.work.engine.Resize(workers); err != nil {
			return err
		}
	}
	n.resized.Store(int64(workers))
	if err := n.work.driver.Tell(core.Resize{Cores: workers}); err != nil {
		return ErrEnded
	}
	n.work.load.Stir()
	if n.network == nil {
		return nil
	}
	return n.network.cluster.SetRecord(func(r *gossipcore.Record) { r.Cores = workers })
}

var errNotReady = errors.New("the node is not ready yet")
