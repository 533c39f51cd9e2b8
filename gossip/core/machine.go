package core

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// Never is the result of NextWake when only an event can make a difference.
const Never = time.Duration(math.MaxInt64)

// A Config is the initial state of a Machine.
type Config struct {
	Record      Record // this node's own; its ID is this node's ID
	Incarnation uint64 // of this start, on disk already
	Rand        *rand.Rand
	// Connected returns the peers that can be asked for records without a handshake. If it is nil, all can.
	Connected func() []ID
}

// A Machine is one node's part of the membership: its announcements, its news, and what it
// stores about the others. It is not safe for concurrent use; the
// driver holds a lock or gives it a goroutine. Times are monotonic durations since
// a moment that the driver chooses.
type Machine struct {
	now            time.Duration
	rand           *rand.Rand
	connectedPeers func() []ID
	lagDelay       time.Duration // see Lagging
	isLeaving      bool
	effects        []Effect // of the step that is under way

	self          selfState
	roster        roster
	digest        digest
	news          newsState
	fetch         fetchState
	introductions introductions
	sync          syncState
	seeds         seedState
	stats         Stats
}

// New returns the machine of a node without peers. It fails if the record is beyond a
// limit.
func New(now time.Duration, c Config) (*Machine, error) {
	if c.Rand == nil {
		return nil, fmt.Errorf("core: the gossip state machine needs a seeded random source")
	}
	m := &Machine{now: now, rand: c.Rand, connectedPeers: c.Connected, roster: newRoster()}
	if err := m.self.init(c.Record, c.Incarnation, now); err != nil {
		return nil, err
	}
	m.digest.toggle(m.self.id, m.self.tag)
	m.news.init(now)
	m.fetch.init()
	m.introductions.sendAt = Never
	m.seeds.init(now)
	return m, nil
}

// Step processes an event at time now and returns the effects, in order. A now that lies
// before an earlier one counts as that one. Call NextWake afterwards.
func (m *Machine) Step(now time.Duration, e Event) []Effect {
	m.now = max(now, m.now)
	switch e := e.(type) {
	case MemberSeen:
		m.handleMemberSeen(e)
	case MemberGone:
		m.handleMemberGone(e)
	case MemberForgotten:
		m.handleMemberForgotten(e.ID)
	case Measured:
		m.setRTT(e.ID, e.RTT)
	case RecordArrived:
		m.handleRecordArrived(e)
	case Introduced:
		m.handleIntroduced(e.Encoded)
	case FetchEnded:
		m.finishFetch(e.From)
	case NewsArrived:
		m.handleNewsArrived(e)
	case LoadChanged:
		m.handleLoadChanged(e.Load)
	case GaugeChanged:
		m.setOwnGauge(e.Data)
	case RecordChanged:
		m.handleRecordChanged(e.Record)
	case IncarnationRaised:
		m.handleIncarnationRaised(e.Incarnation)
	case Probed:
		m.handleProbed(e.By)
	case SyncEnded:
		m.handleSyncEnded(e.With)
	case SeedLearned:
		m.addSeed(e.Seed)
	case Lagging:
		m.lagDelay = min(max(e.Patience, 0), maxLagDelay)
	case Leaving:
		m.isLeaving = true
	}
	if !m.isLeaving {
		m.announceIfDue()
		m.fetchIfDue()
		m.introduceIfDue()
		m.sendNewsIfDue()
		m.redialIfDue()
	}
	out := m.effects
	m.effects = nil
	return out
}

// NextWake returns the time at which the Machine needs a Tick, or Never. It
// changes only in Step.
func (m *Machine) NextWake() time.Duration {
	if m.isLeaving {
		return Never
	}
	return min(m.self.announceAt, m.fetch.fetchAt, m.introductions.sendAt, m.news.sendAt, m.seeds.redialAt)
}

// emit adds an effect. A node that is leaving sends nothing more.
func (m *Machine) emit(e Effect) {
	if _, inside := e.(Changed); inside || !m.isLeaving {
		m.effects = append(m.effects, e)
	}
}

// jitter returns d, off by up to percent of it in either direction.
func (m *Machine) jitter(d time.Duration, percent int) time.Duration {
	spread := d * time.Duration(percent) / 100
	if spread <= 0 {
		return d
	}
	return d - spread + time.Duration(m.rand.Int64N(int64(2*spread)+1))
}

// Leaving reports whether this node is about to leave.
func (m *Machine) Leaving() bool { return m.isLeaving }

// Own returns this node's tag, without a signature, and its encoded record, as last announced.
func (m *Machine) Own() (Tag, []byte) { return m.self.tag, m.self.encodedRecord }

// An Event is an input of the Machine. The types below are all of
// them. The Machine owns the contents of an event afterwards.
type Event interface{ event() }

// MemberSeen: the failure detector lists a member as present. The driver has verified
// the tag's signature before. It is sent for every join, update and change
// between Alive and Suspect; repeating it is harmless. A newer tag of this node
// than its own shows that the node has lost its incarnation.
type MemberSeen struct {
	ID    ID
	State State // Alive or Suspect
	Tag   Tag
}

// MemberGone: a member left or was declared dead.
type MemberGone struct {
	ID    ID
	State State // Left or Failed
}

// MemberForgotten: Serf dropped a gone member; the Machine drops it, too.
type MemberForgotten struct{ ID ID }

// Measured: the round trip to a member was measured, or measured better.
type Measured struct {
	ID  ID
	RTT time.Duration
}

// RecordArrived: a peer sent an encoded record. It may be any record, requested
// or not; only one with the hash of a missing one is stored.
type RecordArrived struct {
	From    ID
	Encoded []byte
}

// Introduced reports that a member has sent its record in a datagram. The record counts once a tag names it.
type Introduced struct{ Encoded []byte }

// FetchEnded: the answers of From to FetchRecords have all arrived as RecordArrived
// before this event, or the fetch failed.
type FetchEnded struct{ From ID }

// NewsArrived: a datagram was opened with the cluster's news key, and was sealed
// for this node (see SendNews).
type NewsArrived struct {
	From     ID // the authenticated sender, or empty if only an address is known
	Datagram []byte
}

// LoadChanged: the engine's load has changed. It may be sent at any rate.
type LoadChanged struct{ Load Load }

// RecordChanged: this node's own record shall change. ID, incarnation and sequence are
// filled in. An announcement costs every member some bytes, so frequent changes
// are announced together.
type RecordChanged struct{ Record Record }

// IncarnationRaised answers RaiseIncarnation: the number is on disk.
type IncarnationRaised struct{ Incarnation uint64 }

// Probed reports that the failure detector of another node has probed this one, so that node lists this one as a member.
// The driver may leave out the probes of present members.
type Probed struct{ By ID }

// SyncEnded: the exchange that Sync started has ended or failed.
type SyncEnded struct{ With ID }

// SeedLearned: a peer to dial when no other is left: from a join
// string, from disk, from mDNS.
type SeedLearned struct{ Seed Seed }

// Lagging reports how much longer than usual this node waits for answers, because it is short of CPU time. Until the
// next such event, the Machine pauses that much longer between turns of news and between fetches, and puts gauges off.
type Lagging struct{ Patience time.Duration }

// maxLagDelay bounds the effect of Lagging, so that news still arrives well within MaxAge.
const maxLagDelay = 2 * time.Second

// Leaving: this node is about to leave; it sends nothing more.
type Leaving struct{}

// Tick: NextWake has come.
type Tick struct{}

func (MemberSeen) event()        {}
func (MemberGone) event()        {}
func (MemberForgotten) event()   {}
func (Measured) event()          {}
func (RecordArrived) event()     {}
func (Introduced) event()        {}
func (FetchEnded) event()        {}
func (NewsArrived) event()       {}
func (LoadChanged) event()       {}
func (RecordChanged) event()     {}
func (IncarnationRaised) event() {}
func (Probed) event()            {}
func (SyncEnded) event()         {}
func (SeedLearned) event()       {}
func (Lagging) event()           {}
func (Leaving) event()           {}
func (Tick) event()              {}

// An Effect is an instruction to the driver. The types below are all of
// them. The driver owns the contents of an effect; the Machine does not touch them
// again. Effects are carried out in order; none of them may block
// the next event.
type Effect interface{ effect() }

// SendNews: seal Datagram with the cluster's news key, with the bytes of To as
// associated data (so that it cannot be replayed to another member), and send it.
// Losing it does no harm.
type SendNews struct {
	To       ID
	Datagram []byte // at most MaxDatagramLen bytes
}

// FetchRecords: ask From for the records with these hashes on one stream. Each
// answer is a RecordArrived; at the end, in any case, a FetchEnded. Only one
// is in progress at a time; after FetchTimeout the Machine goes on without.
type FetchRecords struct {
	From   ID
	Hashes []Hash // at most MaxFetch
}

// Introduce tells the driver to seal this node's record for a member and to send it in one datagram. The driver must not
// change Encoded.
type Introduce struct {
	To       ID
	Encoded  []byte // nil if the record is longer than MaxIntroductionLen
	Announce bool   // the member may not know this node at all, so the driver sends it the tag, too
}

// Announce: sign Tag, and make it this node's Serf tag. Encoded is its record;
// Records serves it already.
type Announce struct {
	Tag     Tag // without a signature
	Encoded []byte
}

// Sync tells the driver to exchange the whole member list with a node that seems to have a different one. That node need
// not be a member yet. The driver answers with SyncEnded, whether the exchange succeeds or fails.
type Sync struct{ With ID }

// Redial: try to reach these seeds and join through them. Success shows as
// MemberSeen; failure needs no answer.
type Redial struct{ Seeds []Seed }

// RaiseIncarnation: members have seen this node with an incarnation that it does
// not remember. Write a higher one than Above to disk, then answer
// IncarnationRaised.
type RaiseIncarnation struct{ Above uint64 }

// Changed: the result of Member for ID has changed in the parts listed in What.
type Changed struct {
	ID   ID
	What Change
}

// A Change is the set of a member's changed parts.
type Change uint8

// The parts of a Change.
const (
	ChangedState    Change = 1 << iota // alive, suspect, left, failed, or forgotten
	ChangedRecord                      // a record arrived
	ChangedLevel                       // level or its reason, or its round trip is known now
	ChangedStanding                    // surplus or starved; not each figure
	ChangedUses                        // what it uses of amounts that members share
)

func (SendNews) effect()         {}
func (FetchRecords) effect()     {}
func (Introduce) effect()        {}
func (Announce) effect()         {}
func (Sync) effect()             {}
func (Redial) effect()           {}
func (RaiseIncarnation) effect() {}
func (Changed) effect()          {}

// Stats counts what a Machine did and refused, since it was made. The
// driver turns them into metrics.
type Stats struct {
	NewsSent      uint64 // datagrams
	NewsSentBytes uint64 // of datagrams, before they are sealed
	NewsUrgent    uint64 // of the datagrams, those that did not wait for their turn
	NewsReceived  uint64 // datagrams that were taken

	EntriesTaken   uint64 // newer than the stored ones
	EntriesKnown   uint64 // not newer than the stored ones
	EntriesUnknown uint64 // about IDs that are no members
	EntriesExpired uint64 // older than MaxAge
	EntriesRefused uint64 // of another incarnation than the member's tag

	RefusedMalformed uint64 // datagrams that do not decode
	RefusedStranger  uint64 // datagrams from senders that are no members
	RefusedForged    uint64 // datagrams in another member's name
	RefusedReplay    uint64 // datagrams not newer than the sender's last, or of another incarnation
	Refuted          uint64 // news about this node that it never sent

	TagsRolledBack uint64 // MemberSeen with an older tag
	TagsForked     uint64 // MemberSeen with a second tag for one position
	MembersRefused uint64 // beyond MaxMembers

	RecordsTaken   uint64
	RecordsRefused uint64 // malformed, unwanted, or not as their owner's tag requires
	Fetches        uint64
	FetchesFailed  uint64 // without any wanted record

	DigestsEqual    uint64
	DigestsDiffered uint64
	Syncs           uint64
	Redials         uint64
	Announcements   uint64
}

// Stats returns the counts so far.
func (m *Machine) Stats() Stats { return m.stats }
