package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A plant is a large cluster in virtual time, without faults. Every node is a core.Core as in production;
// everything else is as small as possible. Frames wait for the sender's link, travel, wait for the receiver's
// link and for its loop, in order.
type plant struct {
	shape
	rng   *rand.Rand
	now   time.Duration
	queue calendar

	nodes   []machine
	letters pool[letter]
	runs    pool[piecework]
	papers  pool[datagram]
	wires   map[uint64]*wire // between pairs that have a connection
	errands []errand

	loads []*load
	of    map[core.JobID]*load
	left  uint64 // tasks of all loads that are not committed yet

	figures
	wrong string // the first violation
}

// A shape sets the size and the layout of a plant.
type shape struct {
	nodes, cores, perRack, racksPerZone int
	blind                               bool // nodes do not know levels: all peers seem equally far
	args, results                       int  // bytes of a task
	shares                              []task.Share
	mayStarve                           bool // starvation is measured, but does not fail the run
	check                               bool
	seed                                uint64
}

// A machine is one node.
type machine struct {
	id         core.PeerID
	core       *core.Core
	rack, zone int32
	loopFree   time.Duration // when its loop will be idle
	tx, rx     time.Duration // when its link will be free
	spent      time.Duration // CPU time of its loop and network code so far
	ticked     time.Duration
	waking     bool
	busy       int32
	inbox      []inboxItem
	head       int
	gossip     gossiper
	tree       *load  // the job of the tasks that its tasks spawn
	degree     int32  // connections
	frames     int32  // received
	open       uint64 // tasks of its own jobs that are not committed
}

type inboxItem struct {
	letter int32 // -1: use ev
	ev     core.Event
}

// A wire is a connection: the times at which it can take the next frame, in each direction.
type wire struct{ free [2]time.Duration }

// A letter is a frame on its way.
type letter struct {
	from, to int32
	up       bool
	size     int32
	records  int32
	frame    core.Frame
}

// A piecework is a running piece.
type piecework struct {
	core.Run
	takes time.Duration // run time of its tasks alone
	mark  time.Duration // the node's spent at the last look
}

// An errand is a scheduled action of a driver's user.
type errand struct {
	node int32
	load *load
}

func newPlant(s shape) *plant {
	p := &plant{shape: s, rng: rand.New(rand.NewPCG(s.seed, 0x5ca1e)), wires: make(map[uint64]*wire), of: make(map[core.JobID]*load), figures: figures{granted: make(map[int32]struct{})}}
	p.nodes = make([]machine, s.nodes)
	for k := range p.nodes {
		m := &p.nodes[k]
		m.id = core.PeerID(fmt.Sprintf("n%05d", k))
		m.rack = int32(k / s.perRack)
		m.zone = m.rack / int32(s.racksPerZone)
		m.ticked = -1
		m.core = core.New(core.Config{ID: m.id, Incarnation: 1, Key: [32]byte{byte(k), byte(k >> 8)}, Seed: s.seed<<20 + uint64(k),
			Cores: s.cores, Shares: s.shares, Kinds: []task.Kind{task.KindFunc}, Loose: true, Check: s.check}, 0)
	}
	p.introduce()
	p.queue.add(occasion{kind: onCheck})
	for k := range p.nodes {
		p.queue.add(occasion{at: time.Duration(p.rng.Int64N(int64(time.Second))), kind: onGossip, node: int32(k)})
	}
	return p
}

// introduce gives every node the list of members: one list for each rack. The nodes of a rack see all others at
// the same levels, except themselves, and no node looks up its own.
func (p *plant) introduce() {
	places := p.rng.Perm(len(p.nodes))
	var list []core.Member
	for k := range p.nodes {
		m := &p.nodes[k]
		if k%p.perRack == 0 {
			list = make([]core.Member, len(p.nodes))
			for o := range p.nodes {
				n := &p.nodes[o]
				level := p.level(int32(k), int32(o))
				if o == k {
					level = levelRack
				}
				list[o] = core.Member{Peer: n.id, Place: fmt.Sprintf("z%03d/r%04d", n.zone, n.rack), Level: uint8(level), RTT: 2 * latency[level], Cores: int32(p.cores)}
				if p.blind {
					list[o].Place, list[o].Level, list[o].RTT = fmt.Sprintf("%05d", places[o]), levelRack, 0
				}
			}
			if p.blind {
				slices.SortFunc(list, func(a, b core.Member) int { return cmpString(a.Place, b.Place) })
			}
		}
		p.handle(m, int32(k), inboxItem{letter: -1, ev: core.Members{List: list}})
		m.loopFree, m.spent = 0, 0
	}
}

func cmpString(a, b string) int {
	if a < b {
		return -1
	}
	if a > b {
		return 1
	}
	return 0
}

func (p *plant) level(a, b int32) int {
	x, y := &p.nodes[a], &p.nodes[b]
	switch {
	case a == b:
		return levelSelf
	case x.rack == y.rack:
		return levelRack
	case x.zone == y.zone:
		return levelZone
	}
	return levelRemote
}

func index(id core.PeerID) int32 {
	n := int32(0)
	for _, d := range id[1:] {
		n = 10*n + int32(d-'0')
	}
	return n
}

// run advances the time until all tasks are committed, or to until.
func (p *plant) run(until time.Duration) {
	for len(p.queue.list) > 0 && p.wrong == "" {
		if p.queue.list[0].at > until {
			p.now = until
			return
		}
		o := p.queue.pop()
		p.now = o.at
		p.happen(o)
		if p.left == 0 && len(p.errands) > 0 && p.submitted == len(p.errands) {
			return
		}
	}
}

func (p *plant) happen(o occasion) {
	m := &p.nodes[o.node]
	switch o.kind {
	case onArrival:
		l := &p.letters.all[o.what]
		m.frames++
		m.rx = max(m.rx, p.now) + time.Duration(l.size)*perByte
		p.enqueue(m, o.node, inboxItem{letter: o.what})
	case onWake:
		p.wake(m, o.node)
	case onTick:
		if m.ticked == o.at {
			m.ticked = -1
			p.enqueue(m, o.node, inboxItem{letter: -1, ev: core.Tick{}})
		}
	case onEnd:
		p.end(m, o)
	case onGossip:
		p.gossipTurn(m, o.node)
	case onNews:
		p.newsArrived(m, o.node, p.papers.take(o.what))
	case onCheck:
		p.checkStarvation()
	case onSubmit:
		e := p.errands[o.what]
		p.submitted++
		p.submit(m, o.node, e.load)
	}
}

// enqueue passes an item to a node's loop, which handles it now or after earlier ones.
func (p *plant) enqueue(m *machine, n int32, it inboxItem) {
	if !m.waking && m.loopFree <= p.now && m.rx <= p.now+2*time.Microsecond {
		p.handle(m, n, it)
		p.alarm(m, n)
		return
	}
	m.inbox = append(m.inbox, it)
	if !m.waking {
		m.waking = true
		p.queue.add(occasion{at: max(m.loopFree, m.rx, p.now), kind: onWake, node: n})
	}
}

func (p *plant) wake(m *machine, n int32) {
	it := m.inbox[m.head]
	m.inbox[m.head] = inboxItem{}
	if m.head++; m.head == len(m.inbox) {
		m.inbox, m.head = m.inbox[:0], 0
	}
	p.handle(m, n, it)
	if m.head < len(m.inbox) {
		p.queue.add(occasion{at: max(m.loopFree, p.now), kind: onWake, node: n})
		return
	}
	m.waking = false
	p.alarm(m, n)
}

// alarm schedules the Tick that the core wants. A loop that still has frames to read reads them first.
func (p *plant) alarm(m *machine, n int32) {
	at, ok := m.core.Next()
	if !ok {
		return
	}
	at = max(at, m.loopFree, p.now)
	if m.ticked >= 0 && m.ticked <= at {
		return
	}
	m.ticked = at
	p.queue.add(occasion{at: at, kind: onTick, node: n})
}

// handle runs a step of a node, and charges its cost.
func (p *plant) handle(m *machine, n int32, it inboxItem) {
	begin := max(p.now, m.loopFree)
	cost := costStep
	ev := it.ev
	grants := false
	if it.letter >= 0 {
		l := p.letters.take(it.letter)
		cost += costFrame + time.Duration(l.records)*costPiece
		ev = core.Received{From: p.nodes[l.from].id, Up: l.up, Frame: l.frame}
		_, grants = l.frame.Msg.(core.Grant)
	}
	p.steps++
	at := begin + cost
	for _, e := range m.core.Step(begin, ev) {
		at = p.carry(m, n, e, at)
	}
	m.spent += at - begin
	m.loopFree = at
	if grants {
		p.noticeSurplus(m, n)
	}
}

// carry executes one effect and returns the time at which the loop is done with it.
func (p *plant) carry(m *machine, n int32, e core.Effect, at time.Duration) time.Duration {
	switch e := e.(type) {
	case core.Send:
		return p.send(m, n, e, at)
	case core.Open:
		return p.dial(m, n, index(e.Peer), at)
	case core.Run:
		l := p.of[e.Piece.Job]
		w := piecework{Run: e, takes: l.takes(e.Piece.Span) + p.read(l, n, e.Piece.Span, at), mark: m.spent}
		m.busy++
		p.starts(n, l, &w, at)
		p.queue.add(occasion{at: at + costRun + w.takes, kind: onEnd, node: n, what: p.runs.put(w)})
		return at + costRun
	case core.Submitted:
		l := p.loads[e.Ref]
		l.job = e.Job
		p.of[e.Job] = l
	case core.Commit:
		p.committed(m, n, e)
		return at + costPiece
	case core.Halt:
		// The slower attempt of a hedged task. Functions may ignore a halt: it runs on.
	case core.Took:
		p.fail("taken: %v from %s, and no node is lost", e.Piece, e.Peer)
	}
	return at
}

func (p *plant) fail(format string, args ...any) {
	if p.wrong == "" {
		p.wrong = fmt.Sprintf("%v: ", p.now) + fmt.Sprintf(format, args...)
	}
}

func pair(a, b int32) uint64 { return uint64(min(a, b))<<32 | uint64(max(a, b)) }

// dial opens a stream to a peer, on a new connection if there is none. Frames sent before it is ready wait.
func (p *plant) dial(m *machine, n, to int32, at time.Duration) time.Duration {
	key, o := pair(n, to), &p.nodes[to]
	if p.wires[key] != nil {
		p.streams++
		o.loopFree = max(o.loopFree, p.now) + costStream
		o.spent += costStream
		return at + costStream
	}
	p.dials++
	m.degree++
	o.degree++
	level := p.level(n, to)
	p.bytes[level] += 2 * dialBytes
	// The peer's processor has its own queue; the peer's part ends when its processor has handled it.
	o.loopFree = max(o.loopFree, p.now) + costDial
	o.spent += costDial
	ready := max(at+costDial, o.loopFree) + dialRounds*2*latency[level]
	p.wires[key] = &wire{[2]time.Duration{ready, ready}}
	return at + costDial
}

func (p *plant) send(m *machine, n int32, e core.Send, at time.Duration) time.Duration {
	to := index(e.To)
	if p.wires[pair(n, to)] == nil { // an invitation needs no channel
		at = p.dial(m, n, to, at)
	}
	size, records := weigh(e.Frame.Msg, p.args, p.results)
	at += costFrame + time.Duration(records)*costPiece
	level := p.level(n, to)
	free := &p.wires[pair(n, to)].free[0]
	if n > to {
		free = &p.wires[pair(n, to)].free[1]
	}
	gone := max(at, m.tx, *free) + time.Duration(size)*perByte
	if *free <= at { // frames that wait for a handshake do not delay others
		m.tx = gone
	}
	*free = gone
	p.count(e.Frame.Msg, n, to, level, size)
	p.queue.add(occasion{at: gone + latency[level], kind: onArrival, node: to,
		what: p.letters.put(letter{from: n, to: to, up: e.Up, size: int32(size), records: int32(records), frame: e.Frame})})
	return at
}

// end ends a run, unless the loop has used its core meanwhile: then the run continues for that time.
func (p *plant) end(m *machine, o occasion) {
	w := &p.runs.all[o.what]
	if late := (m.spent - w.mark) / time.Duration(p.cores); late > time.Microsecond {
		w.mark = m.spent
		p.queue.add(occasion{at: p.now + late, kind: onEnd, node: o.node, what: o.what})
		return
	}
	done := p.runs.take(o.what)
	m.busy--
	p.ended(m, o.node, &done)
	p.enqueue(m, o.node, inboxItem{letter: -1, ev: core.Finished{Piece: done.Piece, State: task.Done, Ran: done.takes}})
}
