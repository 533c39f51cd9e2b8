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

// Config is the configuration of a Cluster. Network, Identity and Secret are required. Incarnation is required if the
// node may start more than once with the same identity.
type Config struct {
	// Network connects the node to its peers. Its ID must be that of Identity.
	Network  Network
	Identity identity.Identity
	Secret   identity.Secret
	// Keyring holds the cluster's secrets, with Secret as the current one. If it is nil, Secret is the only one. Rekey
	// replaces it.
	Keyring *identity.Keyring
	// Meet, if not nil, is called for each member through which this node joins, after connecting and before any
	// gossip.
	Meet func(context.Context, peer.ID)
	// Strange, if not nil, is called with the sender of each message that cannot be decrypted. The sender is "" for a
	// datagram, which any machine can send. Strange must not block, and may be called concurrently.
	Strange func(peer.ID)
	// Record describes this node to the other members. Its fields ID, Incarnation and Sequence are filled in, and so is
	// a certificate if there is none.
	Record core.Record
	// Incarnation numbers this start of the node. It must be higher than at any earlier start, and already saved to
	// disk.
	Incarnation uint64
	// RaiseIncarnation is called when other members know a higher start number (incarnation) of this node, which means
	// that the node has lost its saved state. It must durably store an incarnation higher than above, and return it. If
	// it is nil, the node picks a higher incarnation without storing it.
	RaiseIncarnation func(above uint64) (uint64, error)
	// Seeds are peers to dial when no member is left, the most promising first. Learn adds more.
	Seeds []peer.AddrInfo
	// LeaveWithin limits how long Leave takes. The default is 5 s. A shorter limit, for a short-lived node, also makes
	// the node gossip more often.
	LeaveWithin time.Duration
	// InMemory says that the network is in memory, where packets cost nothing. The node then gossips more often, and
	// Leave is quick.
	InMemory bool
	// Logger gets the important events of the cluster, and the messages of Serf and memberlist at level Debug. The
	// default is slog.Default.
	Logger *slog.Logger
	// Names collects the members' names, for a caller that has wrapped Logger and its other logs with Names.Logger. If
	// it is nil, New creates a Names and wraps Logger itself.
	Names *Names
	// Seed makes the random choices of this package repeatable, but not those of memberlist. If it is 0, a random seed
	// is used.
	Seed uint64
}

// A Cluster is a node's membership in a cluster. Create one with New, and then call Run. All other methods may be
// called concurrently, before, during and after Run.
type Cluster struct {
	cfg              Config
	id               peer.ID
	log              *slog.Logger
	startedAt        time.Time       // the zero point of the state machine's times
	newsSeal         *transport.Seal // encrypts the datagrams that carry load reports (news)
	recordSeal       *transport.Seal // encrypts the datagrams in which members send their descriptions (records)
	lag              *lag.Meter
	keys             atomic.Pointer[identity.Keys]
	tagVerifier      *tagVerifier
	recordServeSlots chan struct{} // a semaphore that limits concurrent requests for records to maxConcurrentServedFetches

	serfReady chan struct{} // closed when Serf has started, or has failed to start
	stopped   chan struct{} // closed when Run has returned
	runOnce   sync.Once     // ensures that Run runs only once

	// Run sets these fields before it closes serfReady.
	serf      *serf.Serf
	transport *transport.Transport
	startErr  error           // why Serf did not start
	ctx       context.Context // the context of the goroutines that Run starts
	// leaveDelay is how long Leave waits after announcing the departure, so that the node still answers probes.
	leaveDelay time.Duration
	// These fields drive the rounds in which memberlist's queued messages are sent to random members; see rounds.go.
	queueDrawer   *transport.Drawer
	roundInterval time.Duration

	// pendingTag holds the newest hash and version (tag) of this node's record until announceLoop passes it to Serf.
	pendingTag       chan announcement
	tickMovedEarlier chan struct{}  // tells eventLoop that the next tick is earlier than before
	wakeRounds       chan struct{}  // tells gossipLoop that memberlist may have messages queued
	wakeSuspectCheck chan struct{}  // tells recheckLoop that a member may be suspect or leaving
	fatalErr         chan error     // receives an error that ends Run
	joinLock         chan struct{}  // a cancellable mutex, held while Serf joins
	numExchanges     atomic.Int32   // the calls of exchangeState in progress, whose dials are not Serf's attempts to reconnect
	shutdownLock     chan struct{}  // held during Serf's Leave and Shutdown, which panic if they overlap
	goroutines       sync.WaitGroup // the goroutines that Run waits for

	mu                sync.Mutex
	stateMachine      *core.Machine
	watchers          map[*watcher]bool
	liveness          livenessTable
	rttByPeer         map[peer.ID]*rttSamples // recent round-trip times to the alive and suspect members
	hasJoined         bool                    // the node has joined through some peer since it started
	isStopping        bool                    // no more goroutines may be started
	nextTick          time.Duration
	counts            counts
	incarnationRaises incarnationRaiseHistory
	joinLogAwaitsName map[peer.ID]bool // new members, logged as joined once their names are known

	lastSuspicionAt time.Time // when a suspicion of any member, even this node, was last seen
}

// ErrStopped is returned by a Cluster that is not running.
var ErrStopped = errors.New("this node is not running its cluster membership service")

// New checks cfg and returns a Cluster, which does nothing until Run is called.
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
		recordServeSlots:  make(chan struct{}, maxConcurrentServedFetches),
		fatalErr:          make(chan error, 1),
		serfReady:         make(chan struct{}),
		stopped:           make(chan struct{}),
		pendingTag:        make(chan announcement, 1),
		tickMovedEarlier:  make(chan struct{}, 1),
		wakeRounds:        make(chan struct{}, 1),
		wakeSuspectCheck:  make(chan struct{}, 1),
		joinLock:          make(chan struct{}, 1),
		shutdownLock:      make(chan struct{}, 1),
		stateMachine:      machine,
		watchers:          make(map[*watcher]bool),
		liveness:          newLivenessTable(),
		rttByPeer:         make(map[peer.ID]*rttSamples),
		joinLogAwaitsName: make(map[peer.ID]bool),
		nextTick:          core.Never,

		roundInterval:     gossipInterval,
		incarnationRaises: incarnationRaiseHistory{tieBreak: int(cfg.Seed % duplicateTieBreakRange)},
	}
	if n, ok := cfg.Network.(transport.Lagging); ok {
		c.lag = n.Lag()
	}
	if n, ok := cfg.Network.(contactUser); ok {
		n.UseContacts(sparing{c}.contactOf)
	}
	c.tagVerifier = newTagVerifier(cfg.Logger, id, func(id peer.ID) bool { return c.keys.Load().Ring.Expelled(id) })
	keys := identity.OnlyKeys(cfg.Keyring)
	c.keys.Store(&keys)
	for _, s := range cfg.Seeds {
		c.Learn(s)
	}
	return c, nil
}

// certificateLifetime is how long the certificate in this node's record (its description of itself) is valid. Its
// expiry is never enforced: connections are admitted with a different certificate, which the host renews.
const certificateLifetime = 90 * 24 * time.Hour

// now returns the current time on the state machine's clock.
func (c *Cluster) now() time.Duration { return time.Since(c.startedAt) }

// ID returns this node's ID.
func (c *Cluster) ID() peer.ID { return c.id }

// Run takes part in the cluster until ctx is done, and then returns nil. It does not tell the other members that the
// node is going away; call Leave for that. Run may be called only once. It returns ErrTwice if an older node is running
// with the same identity.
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
	if err := c.applyKeys(); err != nil { // the keys may have changed while Serf was starting
		return fmt.Errorf("gossip: %w", err)
	}

	c.step(core.Tick{})
	c.spawn(func() { c.announceLoop(ctx) })
	c.spawn(func() { c.gossipLoop(ctx) })
	c.spawn(func() { c.coordinateRTTLoop(ctx) })
	c.spawn(func() { c.recheckLoop(ctx) })
	return c.eventLoop(ctx, events)
}

// These constants map the number of a node's start to a range of memberlist's incarnations. A node uses one memberlist
// incarnation for each change of its record and for each suspicion that it refutes. Each start below maxStartsWithOwnRange
// gets incarnationsPerStart of them. Above that, which only a conflict with a duplicate of the node reaches, each start
// gets one. A node without a disk numbers its starts by the clock's seconds, from minClockBasedStart on, and uses less
// than one incarnation a second.
const (
	incarnationsPerStart  = 1 << 12
	maxStartsWithOwnRange = 1 << 18
	minClockBasedStart    = 1 << 30
	maxIncarnation        = math.MaxUint32 - 1<<20 // well below the value at which members refuse suspicions
)

// firstIncarnation returns the memberlist incarnation above which the given start of the node begins to count.
func firstIncarnation(start uint64) uint32 {
	switch {
	case start < maxStartsWithOwnRange:
		return uint32(start) * incarnationsPerStart
	case start < minClockBasedStart:
		return uint32(maxStartsWithOwnRange*incarnationsPerStart + start)
	}
	return uint32(min(start, maxIncarnation))
}

// eventLoop feeds Serf's events and timer ticks to the state machine until ctx is done. It returns an error if the node
// cannot continue.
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
			// For a join, observeMessage has already decided whether to start a round of gossip.
			if e.EventType() != serf.EventMemberJoin {
				c.wakeGossip() // the outcome of a suspicion must be gossiped too
			}
			c.handleSerfEvent(e)
		case tag := <-c.tagVerifier.ownTagState.conflicts:
			c.step(core.MemberSeen{ID: core.ID(c.id), State: core.Alive, Tag: tag})
		case <-c.tickMovedEarlier:
			timer.Reset(c.timeToNextTick())
		case due := <-timer.C:
			now := time.Now()
			c.lag.TimerFired(now, due)
			c.step(core.Lagging{Patience: c.lag.Patience(now)}) // any event also serves as a Tick
			timer.Reset(c.timeToNextTick())
		}
	}
}

// timeToNextTick returns the time until the state machine's next tick, and records that tick in c.nextTick.
func (c *Cluster) timeToNextTick() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nextTick = c.stateMachine.NextWake()
	if c.nextTick == core.Never {
		return time.Hour // an event that needs an earlier tick resets the timer
	}
	return max(0, c.nextTick-c.now())
}

// step feeds an event to the state machine and starts the resulting effects.
func (c *Cluster) step(e core.Event) {
	var owner peer.ID // the member that a newly arrived record describes; an event delivers at most one
	var name string
	c.mu.Lock()
	if _, leaves := e.(core.Leaving); leaves {
		c.wakeGossip()
	}
	for _, effect := range c.stateMachine.Step(c.now(), e) {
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

// resetTimerIfEarlier makes eventLoop reset its timer if the state machine's next tick has moved earlier. c.mu must be
// held.
func (c *Cluster) resetTimerIfEarlier() {
	if c.stateMachine.NextWake() < c.nextTick {
		select {
		case c.tickMovedEarlier <- struct{}{}:
		default:
		}
	}
}

// spawn runs f on a goroutine that Run waits for. It does nothing if Run is about to return.
func (c *Cluster) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spawnLocked(f)
}

// spawnLocked is like spawn, but c.mu must be held.
func (c *Cluster) spawnLocked(f func()) {
	if !c.isStopping {
		c.goroutines.Go(f)
	}
}

// stopSpawning makes all later calls of spawn do nothing.
func (c *Cluster) stopSpawning() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isStopping = true
}

// waitForSerf waits until Serf is running. It returns an error if Serf failed to start, Run has returned, or ctx is
// done.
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

// SetGauge publishes up to core.MaxGaugeLen bytes to every member, and takes ownership of data. Each call costs every
// member several hundred bytes of traffic, so the caller must limit the rate. It may be called concurrently.
func (c *Cluster) SetGauge(data []byte) { c.step(core.GaugeChanged{Data: data}) }

// SetRecord changes this node's record, its description of itself, by calling f on a copy of it. Every member is told
// of the change, so it should be rare. Changes in quick succession are announced together.
func (c *Cluster) SetRecord(f func(*core.Record)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.cfg.Record.Clone()
	f(&r)
	r.ID = core.ID(c.id)
	if err := c.stateMachine.CheckOwn(r); err != nil {
		return fmt.Errorf("gossip: this node's description of itself (such as its labels and resources) is invalid: %w", err)
	}
	c.cfg.Record = r
	for _, effect := range c.stateMachine.Step(c.now(), core.RecordChanged{Record: r.Clone()}) {
		c.startEffect(effect)
	}
	c.resetTimerIfEarlier()
	return nil
}

// Learn adds a seed, which is a peer to dial when no member is left.
func (c *Cluster) Learn(s peer.AddrInfo) {
	seed := core.Seed{ID: core.ID(s.ID)}
	for _, a := range s.Addrs {
		seed.Addrs = append(seed.Addrs, a.String())
	}
	c.step(core.SeedLearned{Seed: seed})
}
