package sim

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A world is one simulated cluster.
type world struct {
	seed            uint64
	rng             *rand.Rand
	extraRand       *rand.Rand   // for the conditions in variations.go
	scarceResources bool         // nodes have little memory
	shares          []task.Share // of tenants, in a world that is about them
	hasPlacement    bool         // it is about preferences and rates
	hasGangs        bool         // tasks start in gangs
	longOutages     bool         // homes are off for long
	hasIdleCores    bool         // runs may leave cores idle, and running tasks wait for some jobs
	restartsOnly    bool         // nothing happens but that nodes are restarted, and come back at once
	now             time.Duration
	queue           eventHeap
	eventSeq        uint64

	nodes   []*node // in the order of their creation; dead ones stay
	conns   []*conn
	specs   map[core.JobID]*jobSpec
	runs    []*run
	lastRef uint64 // of their jobs
	check   checker

	faults          int           // injected so far
	hedges          int           // second attempts that homes granted on their own decision, in a world without faults
	lastFaultEnd    time.Duration // when the last fault was over
	lastFreedAt     time.Duration // end of the last run that began before the end of the faults and was no longer needed
	blocked         map[[2]string]int
	farDelay        time.Duration // delay of frames between nodes that are far apart
	maxExtraDelay   time.Duration // extra delay of frames
	usageRand       *rand.Rand    // which homes hear of each other
	killDelay       time.Duration // how long a command takes to die
	duplicateFrames bool          // frames may come twice

	onSend func(core.Message) // called with every frame that is sent; may be nil

	trace   []string // what happened, when tracing
	tracing bool
}

// An event is an action at a time.
type event struct {
	at  time.Duration
	seq uint64
	do  func()
}

type eventHeap []event

func (q eventHeap) Len() int { return len(q) }
func (q eventHeap) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q eventHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventHeap) Push(x any)   { *q = append(*q, x.(event)) }
func (q *eventHeap) Pop() any {
	old := *q
	e := old[len(old)-1]
	*q = old[:len(old)-1]
	return e
}

// after schedules an action after a delay.
func (w *world) after(d time.Duration, do func()) {
	w.eventSeq++
	heap.Push(&w.queue, event{w.now + max(d, 0), w.eventSeq, do})
}

// run advances the time to until, or to the first broken promise, or until enough returns true.
func (w *world) run(until time.Duration, enough func() bool) {
	const maxEventsAtOnce = 1_000_000 // a whole world has some ten thousand
	for instant := 0; len(w.queue) > 0 && w.check.violation == "" && !enough(); {
		if w.queue[0].at > until {
			break
		}
		e := heap.Pop(&w.queue).(event)
		if instant++; e.at > w.now {
			instant = 0
		} else if instant > maxEventsAtOnce {
			w.check.fail("livelock: time stands still after %d events", maxEventsAtOnce)
		}
		w.now = e.at
		e.do()
	}
	if w.check.violation == "" && !enough() {
		w.now = until
	}
}

func (w *world) logf(format string, args ...any) {
	if w.tracing {
		w.trace = append(w.trace, fmt.Sprintf("%9.4f ", w.now.Seconds())+fmt.Sprintf(format, args...))
	}
}

// randDuration returns a random duration.
func (w *world) randDuration(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(w.rng.Int64N(int64(hi-lo)+1))
}

func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

// A node is a machine with one filch process.
type node struct {
	w           *world
	name        string
	id          core.PeerID
	core        *core.Core
	incarnation uint64
	disk        *disk // state that survives a restart; nil: none does

	alive, frozen, suspended bool
	thawing                  bool          // it reads the events that came while it was frozen
	life                     int           // counts crashes: events of an earlier life are void
	commandsDeadAt           time.Duration // when all commands of earlier lives are dead
	clockRate                float64       // speed of its clock
	clockOffset              time.Duration
	cores                    int
	labels                   []string
	slowdown                 float64 // run times are multiplied by it
	liar, mute               bool
	poweredOff               bool // its machine is off while it is not alive
	onlyFuncs, hasDir        bool
	funcs                    []string // the functions that it has; nil: all
	loose                    bool
	draining                 bool

	usageByHome  map[*node]usageReport // what it knows of other homes
	recentUsage  []task.Amount         // what it held lately below a ceiling, as their home
	lastFreezeAt time.Duration         // when it last froze a command
	inbox        []core.Event          // events that came while it was frozen
	nextTick     time.Duration
	engine       engine
}

// clock returns the node's time: it runs at its own rate and includes suspends.
func (n *node) clock() time.Duration {
	return n.clockOffset + time.Duration(float64(n.w.now)*n.clockRate)
}

// timeUntil returns how long it takes, in the world's time, until the node's clock shows t.
func (n *node) timeUntil(t time.Duration) time.Duration {
	return time.Duration(float64(t-n.clock())/n.clockRate) + 1
}

// boot starts the process.
func (n *node) boot() {
	cfg := core.Config{
		ID: n.id, Seed: n.w.rng.Uint64(), Cores: n.cores, Labels: n.labels, Kinds: n.kinds(),
		Memory: n.memoryLimit(), Has: n.supplies(), Shares: n.w.shares, GiveUp: giveUpTimeout, Loose: n.loose, Check: true, Incarnation: 1,
	}
	copy(cfg.Key[:], n.id)
	if n.w.asksNearPeers() {
		cfg.Crowd = 1
	}
	if n.disk != nil {
		n.disk.incarnation++
		cfg.Incarnation = n.disk.incarnation
		cfg.Restored = n.restoredJobs()
	}
	if n.w.tracing {
		cfg.Log = func(_ time.Duration, line string) { n.w.logf("%s: %s", n.name, line) }
	}
	n.incarnation = cfg.Incarnation
	n.alive, n.frozen, n.suspended, n.draining, n.mute, n.poweredOff = true, false, false, false, false, false
	n.engine = engine{node: n, leaseDeadlines: make(map[uint64]time.Duration), described: make(map[rowKey]bool)}
	n.nextTick = -1
	n.core = core.New(cfg, n.clock())
	n.step(core.Members{List: n.w.members(n)})
	var hashes []uint32
	for _, f := range n.funcs {
		hashes = append(hashes, core.FunctionHash(f))
	}
	n.step(core.Functions{Hashes: hashes})
	n.gossip(n.life)
}

// step passes one event to the core and executes the effects.
func (n *node) step(ev core.Event) {
	if !n.alive || n.w.check.violation != "" {
		return
	}
	if n.frozen {
		n.inbox = append(n.inbox, ev)
		return
	}
	defer func() {
		if r := recover(); r != nil {
			text := fmt.Sprint(r)
			if !strings.HasPrefix(text, "core: ") {
				panic(r)
			}
			n.w.check.fail("%s at %s", strings.TrimPrefix(text, "core: "), n.name)
		}
	}()
	for _, e := range n.core.Step(n.clock(), ev) {
		n.applyEffect(e)
		if !n.alive {
			return
		}
	}
	if r, ok := ev.(core.Received); ok {
		n.prefetchDescriptions(r.Frame.Msg)
	}
	n.scheduleTick()
}

// scheduleTick schedules the Tick that the core wants.
func (n *node) scheduleTick() {
	at, ok := n.core.Next()
	if !ok {
		return
	}
	due := n.w.now + n.timeUntil(at)
	if n.nextTick >= n.w.now && n.nextTick <= due {
		return
	}
	n.nextTick = due
	life := n.life
	n.w.after(due-n.w.now, func() {
		if n.life != life || n.nextTick != due {
			return
		}
		n.nextTick = -1
		if !n.frozen {
			n.step(core.Tick{})
		}
	})
}

// thaw continues a frozen process: it reads the events that have arrived before timers fire.
func (n *node) thaw() {
	if !n.alive || !n.frozen {
		return
	}
	n.frozen, n.thawing = false, true // also while the supervisor's news overtakes the events that have arrived
	n.w.logf("%s thaws", n.name)
	if n.suspended {
		n.suspended = false
		n.engine.resume()
	}
	n.engine.resumeDeferred()
	queued := n.inbox
	n.inbox = nil
	for _, ev := range queued {
		n.step(ev)
	}
	n.thawing = false
	n.nextTick = -1
	n.step(core.Tick{})
}

// gossip passes the surpluses of two other nodes to the core, about once a second.
func (n *node) gossip(life int) {
	if n.life != life || !n.alive {
		return
	}
	var list []core.Candidate
	for range 2 {
		o := n.w.nodes[n.w.rng.IntN(len(n.w.nodes))]
		if o != n && o.alive && !o.frozen && !n.w.isBlocked(o, n) {
			list = append(list, core.Candidate{Peer: o.id, Level: uint8(len(o.name) % 2), Surplus: o.core.Surplus(), Age: time.Second / 2, Home: true})
		}
	}
	if len(list) > 0 {
		n.step(core.Candidates{List: list})
	}
	n.receiveUsage()
	n.w.after(n.w.randDuration(time.Second/2, 3*time.Second/2), func() { n.gossip(life) })
}

// members returns the member list as one node sees it: those that drain are about to leave. In worlds where thieves ask near peers (Config.Crowd)
// there are two racks.
func (w *world) members(of *node) (list []core.Member) {
	for k, n := range w.nodes {
		if n.alive && !n.draining {
			m := core.Member{Peer: n.id, Place: fmt.Sprintf("z/r%d", k%2), Labels: n.labels, Cores: int32(n.cores), Has: n.supplies()}
			if w.asksNearPeers() && k%2 != slices.Index(w.nodes, of)%2 {
				m.Level = 1
			}
			list = append(list, m)
		}
	}
	return list
}

// asksNearPeers reports whether thieves ask near peers in this world: in every second one.
func (w *world) asksNearPeers() bool { return w.seed%2 == 1 }

func (w *world) findNode(id core.PeerID) *node {
	for _, n := range w.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

// applyEffect executes one effect.
func (n *node) applyEffect(e core.Effect) {
	w := n.w
	w.check.checkEffect(n, e)
	n.notifyRun(e)
	switch e := e.(type) {
	case core.Open:
		w.openConn(n, e)
	case core.Close:
		w.closeConn(n, e)
	case core.Send:
		w.send(n, e)
	case core.Run:
		n.engine.start(e)
		w.check.checkMaxRunning(w.check.job(e.Piece.Job), n)
	case core.Prove:
		n.proveDirectory(e)
	case core.Halt:
		n.engine.halt(e.Piece)
	case core.Freeze:
		w.check.checkYield(n, e.Piece, true)
		n.engine.freeze(e.Piece, true)
	case core.Thaw:
		w.check.checkThaw(n, e.Piece)
		n.engine.freeze(e.Piece, false)
	case core.TakeBack:
		w.check.checkYield(n, e.Piece, false)
		n.engine.takeBack(e.Piece)
	case core.Curtail:
		life := n.life
		w.after(0, func() {
			if n.life == life && n.alive {
				n.engine.curtail(e.Piece)
			}
		})
	case core.Leash:
		n.engine.setLeaseDeadline(e)
	case core.Probe:
		n.probe(e.Peer)
	case core.Submitted:
		b := w.specs[core.JobID{Seq: e.Ref}]
		w.specs[e.Job] = b
		b.job, b.n = e.Job, e.N
		w.check.job(e.Job)
		n.journalEffect(e)
	default:
		n.journalEffect(e)
	}
}
