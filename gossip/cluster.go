package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/serf/serf"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/gossip/internal/lag"
	"github.com/filchsched/filch/gossip/transport"
)

// Config is the configuration of a Cluster. Network, Identity and Secret are required, and
// Incarnation where a node may start twice with one identity.
type Config struct {
	// Network connects the node to its peers. Its ID is Identity's.
	Network  Network
	Identity identity.Identity
	Secret   identity.Secret
	// Keyring has the Secret as its present one. nil: the cluster has no other. Rekey replaces it.
	Keyring *identity.Keyring
	// Meet, unless nil, is called with each member that this node joins through, after the connection and before any gossip.
	Meet func(context.Context, peer.ID)
	// Strange, unless nil, is called for each message that does not open, with its sender; "" for a datagram, which any host
	// can send. It must not block, and may be called concurrently.
	Strange func(peer.ID)
	// Record is this node's announcement. ID, incarnation and sequence are filled in, and
	// a certificate if there is none.
	Record core.Record
	// Incarnation is higher than that of any start before, and on disk.
	Incarnation uint64
	// RaiseIncarnation is called when members have a higher incarnation of this node,
	// which must have lost its disk. It stores one above the given durably and returns it.
	// Without it the next number is used and not stored.
	RaiseIncarnation func(above uint64) (uint64, error)
	// Seeds are peers to dial when no member is left. Learn adds more.
	Seeds []peer.AddrInfo
	// LeaveWithin bounds how long Leave takes; 0 is 5 s. A node that exists only briefly
	// passes messages on more often.
	LeaveWithin time.Duration
	// InMemory says that packets cost nothing: messages are passed on more often, and Leave is short.
	InMemory bool
	// Logger gets the important events of the cluster, and at Debug the messages of Serf and
	// memberlist. nil is slog.Default.
	Logger *slog.Logger
	// Names replace member IDs in Logger's lines. Set it where the caller's other logs use the same names. nil: Logger alone does.
	Names *Names
	// Seed makes the random choices of this package repeatable; memberlist has its
	// own generator. 0 is a random one.
	Seed uint64
}

// Cluster is a node's membership. Make one with New, and Run it; every other method may
// be called concurrently, before, during and after.
type Cluster struct {
	cfg         Config
	id          peer.ID
	log         *slog.Logger
	startedAt   time.Time       // zero of the machine's times
	newsSeal    *transport.Seal // of news
	recordSeal  *transport.Seal // of records in datagrams
	lag         *lag.Meter
	keys        atomic.Pointer[identity.Keys]
	tagVerifier *tagVerifier
	serveSlots  chan struct{} // has an element for each fetch that is answered: at most maxServedFetches

	serfReady chan struct{} // closed when serf is there, or stopped will be closed
	stopped   chan struct{} // closed when Run has returned
	runOnce   sync.Once     // Run is called once

	// Written by Run before running is closed.
	serf      *serf.Serf
	transport *transport.Transport
	startErr  error           // why Serf did not start
	ctx       context.Context // of the goroutines of Run
	// leaveDelay is how long Leave goes on answering probes.
	leaveDelay time.Duration
	// See rounds.go.
	drawer        *transport.Drawer
	roundInterval time.Duration

	pendingTag       chan announcement // the newest tag that Serf does not have yet
	resetTimer       chan struct{}     // NextWake is earlier than it was
	wakeRounds       chan struct{}     // memberlist may have something to pass on
	wakeSuspectCheck chan struct{}     // a member may become suspect, or leave
	fatalErr         chan error        // why Run cannot go on
	joinLock         chan struct{}     // has a value while Serf joins
	shutdownLock     chan struct{}     // has a value while Serf leaves, or is shut down: it panics if both happen at once
	goroutines       sync.WaitGroup    // goroutines that Run waits for

	mu                sync.Mutex
	machine           *core.Machine
	watchers          map[*watcher]bool
	liveness          livenessTable
	rttByPeer         map[peer.ID]*rttSamples // of present members that were measured
	hasJoined         bool                    // this start has joined through some peer
	isStopping        bool                    // no more goroutines may be started
	nextTick          time.Duration
	counts            counts
	incarnationRaises raiseHistory
	awaitingName      map[peer.ID]bool // members that have joined, and are logged once their names are known

	lastSuspicion time.Time // when a suspicion of any member, this node included, passed last
}

// ErrStopped is returned by a Cluster that does not run yet, or no longer.
var ErrStopped = errors.New("this node is not running its cluster membership service")

// New checks cfg and makes a Cluster. It has no effect before Run.
func New(cfg Config) (*Cluster, error) {
	if cfg.Network == nil {
		return nil, errors.New("gossip: Config.Network is nil; set it to the network that connects this node to its peers")
	}
	id := cfg.Identity.ID()
	if cfg.Network.ID() != id {
		return nil, fmt.Errorf("gossip: Config.Network has the ID %s, but Config.Identity has the ID %s; the two IDs must be the same", cfg.Network.ID(), id)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Names == nil {
		cfg.Names = new(Names)
		cfg.Logger = cfg.Names.Logger(cfg.Logger)
	}
	cfg.Names.set(id, cfg.Record.Name)
	if cfg.Seed == 0 {
		cfg.Seed = rand.Uint64()
	}
	if cfg.Keyring == nil {
		cfg.Keyring = identity.NewKeyring(cfg.Secret)
	}
	if cfg.Strange == nil {
		cfg.Strange = func(peer.ID) {}
	}
	seal, err := transport.NewSeal(cfg.Secret.NewsKey(), "filch news")
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	recordSeal, err := transport.NewSeal(cfg.Secret.NewsKey(), "filch record")
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	cfg.Record = cfg.Record.Clone()
	cfg.Record.ID = core.ID(id)
	if len(cfg.Record.Certificate) == 0 {
		now := time.Now()
		cfg.Record.Certificate = cfg.Secret.Issue(id, now, now.Add(certificateLifetime)).Marshal()
	}
	machine, err := core.New(0, core.Config{
		Record: cfg.Record, Incarnation: cfg.Incarnation, Connected: connectedPeers(cfg.Network),
		Rand: rand.New(rand.NewPCG(cfg.Seed, 0x676f73736970)),
	})
	if err != nil {
		return nil, fmt.Errorf("gossip: this node's description of itself (such as its labels and resources) is invalid: %w", err)
	}
	c := &Cluster{
		cfg: cfg, id: id, log: cfg.Logger, startedAt: time.Now(), newsSeal: seal, recordSeal: recordSeal, lag: new(lag.Meter),
		serveSlots:       make(chan struct{}, maxServedFetches),
		fatalErr:         make(chan error, 1),
		serfReady:        make(chan struct{}),
		stopped:          make(chan struct{}),
		pendingTag:       make(chan announcement, 1),
		resetTimer:       make(chan struct{}, 1),
		wakeRounds:       make(chan struct{}, 1),
		wakeSuspectCheck: make(chan struct{}, 1),
		joinLock:         make(chan struct{}, 1),
		shutdownLock:     make(chan struct{}, 1),
		machine:          machine,
		watchers:         make(map[*watcher]bool),
		liveness:         newLivenessTable(),
		rttByPeer:        make(map[peer.ID]*rttSamples),
		awaitingName:     make(map[peer.ID]bool),
		nextTick:         core.Never,

		roundInterval:     gossipInterval,
		incarnationRaises: raiseHistory{tieBreak: int(cfg.Seed % tieBreakRange)},
	}
	if n, ok := cfg.Network.(transport.Lagging); ok {
		c.lag = n.Lag()
	}
	c.tagVerifier = newTagVerifier(cfg.Logger, id, func(id peer.ID) bool { return c.keys.Load().Ring.Expelled(id) })
	keys := identity.OnlyKeys(cfg.Keyring)
	c.keys.Store(&keys)
	for _, s := range cfg.Seeds {
		c.Learn(s)
	}
	return c, nil
}

// certificateLifetime is the validity of the certificate in a record. Only admission
// checks that, with another certificate, which the host renews.
const certificateLifetime = 90 * 24 * time.Hour

// now is the machine's time.
func (c *Cluster) now() time.Duration { return time.Since(c.startedAt) }

// ID returns this node's ID.
func (c *Cluster) ID() peer.ID { return c.id }

// Run takes part in the cluster until ctx is done, and then returns nil. It does not notify
// the members of its end; Leave does. It may be called once. It returns ErrTwice if another, older
// node runs with this one's identity.
func (c *Cluster) Run(ctx context.Context) error {
	err := ErrStopped
	c.runOnce.Do(func() { err = c.run(ctx) })
	return err
}

func (c *Cluster) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer close(c.stopped)
	defer c.goroutines.Wait()
	defer c.stopSpawning()
	defer cancel()
	c.ctx = ctx
	events, err := c.startSerf()
	if err != nil {
		c.startErr = fmt.Errorf("gossip: %w", err)
		close(c.serfReady)
		return c.startErr
	}
	defer c.stopSerf(events)
	c.transport.CountFrom(firstIncarnation(c.cfg.Incarnation))
	c.cfg.Network.HandlePackets(newsPacketKind, c.handleNewsPacket)
	defer c.cfg.Network.HandlePackets(newsPacketKind, nil)
	c.cfg.Network.HandlePackets(recordPacketKind, c.handleRecordPacket)
	defer c.cfg.Network.HandlePackets(recordPacketKind, nil)
	c.cfg.Network.HandleStreams(recordProtocol, c.serveRecords)
	defer c.cfg.Network.HandleStreams(recordProtocol, nil)
	close(c.serfReady)
	if err := c.applyKeys(); err != nil { // the keys may have changed meanwhile
		return fmt.Errorf("gossip: %w", err)
	}

	c.step(core.Tick{})
	c.spawn(func() { c.announceLoop(ctx) })
	c.spawn(func() { c.gossipLoop(ctx) })
	c.spawn(func() { c.coordinateLoop(ctx) })
	c.spawn(func() { c.recheckLoop(ctx) })
	return c.eventLoop(ctx, events)
}

// Each start of a node that counts its starts has a range of incarnationsPerStart of memberlist's incarnations. It uses one for
// each change of its record and each suspicion that it refutes. Beyond maxRangedStarts, which only a conflict with a copy of the node
// reaches, each start has one. A node without a disk numbers its starts by the seconds of the clock, from minClockBasedStart on,
// and uses less than one a second.
const (
	incarnationsPerStart = 1 << 12
	maxRangedStarts      = 1 << 18
	minClockBasedStart   = 1 << 30
	maxIncarnation       = math.MaxUint32 - 1<<20 // far below the incarnations at which members refuse suspicions
)

// firstIncarnation returns the memberlist incarnation above which a start counts.
func firstIncarnation(start uint64) uint32 {
	switch {
	case start < maxRangedStarts:
		return uint32(start) * incarnationsPerStart
	case start < minClockBasedStart:
		return uint32(maxRangedStarts*incarnationsPerStart + start)
	}
	return uint32(min(start, maxIncarnation))
}

// eventLoop gives the machine Serf's events, and the ticks that it asks for. It returns an error if
// the node cannot go on.
func (c *Cluster) eventLoop(ctx context.Context, events <-chan serf.Event) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-c.fatalErr:
			return fmt.Errorf("gossip: %w", err)
		case e := <-events:
			if e.EventType() != serf.EventMemberJoin { // observe has decided whether a join is passed on
				c.wakeGossip() // the end of a suspicion is passed on as well
			}
			c.handleSerfEvent(e)
		case tag := <-c.tagVerifier.own.conflicts:
			c.step(core.MemberSeen{ID: core.ID(c.id), State: core.Alive, Tag: tag})
		case <-c.resetTimer:
			timer.Reset(c.timeToNextTick())
		case due := <-timer.C:
			now := time.Now()
			c.lag.TimerFired(now, due)
			c.step(core.Lagging{Patience: c.lag.Patience(now)}) // like any event, it does what is due
			timer.Reset(c.timeToNextTick())
		}
	}
}

// timeToNextTick returns the time until the machine's next tick.
func (c *Cluster) timeToNextTick() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nextTick = c.machine.NextWake()
	if c.nextTick == core.Never {
		return time.Hour // any event sets it anew
	}
	return max(0, c.nextTick-c.now())
}

// step gives the machine an event and starts its effects.
func (c *Cluster) step(e core.Event) {
	var owner peer.ID // of the record that the machine has taken; an event brings one at most
	var name string
	c.mu.Lock()
	if _, leaves := e.(core.Leaving); leaves {
		c.wakeGossip()
	}
	for _, effect := range c.machine.Step(c.now(), e) {
		c.startEffect(effect)
		switch effect := effect.(type) {
		case core.Announce:
			c.wakeGossip()
		case core.Changed:
			if effect.What&core.ChangedRecord != 0 {
				owner, name = peer.ID(effect.ID), c.learnAddrs(effect.ID)
			}
		}
	}
	c.resetTimerIfEarlier()
	c.mu.Unlock()
	if owner != "" {
		c.setMemberName(owner, name)
	}
}

// resetTimerIfEarlier makes the loop reset its timer if the machine's next tick is earlier than before. c.mu is
// held.
func (c *Cluster) resetTimerIfEarlier() {
	if c.machine.NextWake() < c.nextTick {
		select {
		case c.resetTimer <- struct{}{}:
		default:
		}
	}
}

// spawn runs f on a goroutine that Run waits for, unless Run is about to return.
func (c *Cluster) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spawnLocked(f)
}

// spawnLocked is begin with c.mu held.
func (c *Cluster) spawnLocked(f func()) {
	if !c.isStopping {
		c.goroutines.Go(f)
	}
}

// stopSpawning makes begin refuse new goroutines.
func (c *Cluster) stopSpawning() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isStopping = true
}

// waitForSerf waits until Serf runs.
func (c *Cluster) waitForSerf(ctx context.Context) error {
	select {
	case <-c.serfReady:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if c.startErr != nil {
		return c.startErr
	}
	select {
	case <-c.stopped:
		return ErrStopped
	default:
		return nil
	}
}

// SetLoad announces how busy this node is. It may be called at any rate.
func (c *Cluster) SetLoad(l core.Load) { c.step(core.LoadChanged{Load: l}) }

// SetGauge announces at most core.MaxGaugeLen bytes to every member, and keeps data. That costs each of them some hundred bytes, so the caller
// limits how often it does. It may be called concurrently.
func (c *Cluster) SetGauge(data []byte) { c.step(core.GaugeChanged{Data: data}) }

// SetRecord changes this node's announcement; f gets a copy of the current
// record. The change is announced to every member, so it should be rare; frequent changes are
// announced together.
func (c *Cluster) SetRecord(f func(*core.Record)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.cfg.Record.Clone()
	f(&r)
	r.ID = core.ID(c.id)
	if err := c.machine.CheckOwn(r); err != nil {
		return fmt.Errorf("gossip: this node's description of itself (such as its labels and resources) is invalid: %w", err)
	}
	c.cfg.Record = r
	for _, effect := range c.machine.Step(c.now(), core.RecordChanged{Record: r.Clone()}) {
		c.startEffect(effect)
	}
	c.resetTimerIfEarlier()
	return nil
}

// Learn adds a peer to the ones to dial when no member is left.
func (c *Cluster) Learn(s peer.AddrInfo) {
	seed := core.Seed{ID: core.ID(s.ID)}
	for _, a := range s.Addrs {
		seed.Addrs = append(seed.Addrs, a.String())
	}
	c.step(core.SeedLearned{Seed: seed})
}
