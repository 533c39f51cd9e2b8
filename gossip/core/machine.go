package core

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// Never is the result of NextWake when the Machine has no timer pending.
const Never = time.Duration(math.MaxInt64)

// A Config is the initial state of a Machine.
type Config struct {
	Record      Record // this node's own record, which also supplies the node's ID
	Incarnation uint64 // the number of this start of the node, which the driver has already saved
	Rand        *rand.Rand
	// Connected returns the peers that can be asked for records without a handshake. If it is nil, every peer counts as
	// connected.
	Connected func() []ID
}

// A Machine is the state machine for one node's membership. It holds the node's own announcements and load, and what
// the node knows about other members. It is not safe for concurrent use, so the driver must hold a lock or confine it
// to one goroutine. Times are monotonic durations since a moment that the driver chooses.
type Machine struct {
	now            time.Duration
	rand           *rand.Rand
	connectedPeers func() []ID
	overloadDelay  time.Duration // how much longer this node waits between messages while it is overloaded
	isLeaving      bool
	effects        []Effect // the instructions for the driver that the current Step will return

	self          selfState
	roster        roster
	digest        digest
	news          newsState
	fetch         fetchState
	introductions introductions
	sync          syncState
	seeds         seedState
	contact       contactState
	stats         Stats

	hasSeenContacts bool // some member has had a contact, so that members may have to be spared
}

// New returns the state machine of a node that has no peers yet. It fails if the record exceeds a limit.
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

// Step processes an event at time now and returns the effects, in order. If now is earlier than in a previous call, the
// later time is used. Call NextWake afterwards.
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
		m.handleSelfSentRecord(e.Encoded)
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
		m.overloadDelay = min(max(e.Patience, 0), maxOverloadDelay)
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

// emit adds an effect to the result of the current Step. While the node is leaving, it drops all effects but Changed.
func (m *Machine) emit(e Effect) {
	if _, inside := e.(Changed); inside || !m.isLeaving {
		m.effects = append(m.effects, e)
	}
}

// jitter returns d, randomly lengthened or shortened by up to the given percentage.
func (m *Machine) jitter(d time.Duration, percent int) time.Duration {
	spread := d * time.Duration(percent) / 100
	if spread <= 0 {
		return d
	}
	return d - spread + time.Duration(m.rand.Int64N(int64(2*spread)+1))
}

// Leaving reports whether this node is about to leave.
func (m *Machine) Leaving() bool { return m.isLeaving }

// Own returns this node's encoded record as last announced, and the record's hash and version (tag) without a
// signature.
func (m *Machine) Own() (Tag, []byte) { return m.self.tag, m.self.encodedRecord }

// An Event is an input to the Machine. All event types are declared in this package. The Machine takes ownership of an
// event's contents.
type Event interface{ event() }

// MemberSeen reports that the failure detector lists a member as present. The driver has already verified the signature
// of Tag, which identifies the member's current record. It sends this event for every join, update and change between
// Alive and Suspect, and repeating it is harmless. If the event is about this node and has a newer tag than the node's
// own, the node has lost its count of starts (incarnation).
type MemberSeen struct {
	ID    ID
	State State // Alive or Suspect
	Tag   Tag
}

// MemberGone reports that a member has left or was declared failed.
type MemberGone struct {
	ID    ID
	State State // Left or Failed
}

// MemberForgotten reports that Serf has dropped a departed member. The Machine drops it too.
type MemberForgotten struct{ ID ID }

// Measured reports a new or better measurement of the round-trip time to a member.
type Measured struct {
	ID  ID
	RTT time.Duration
}

// RecordArrived reports that a peer has sent an encoded record, whether requested or not. The record is stored only if
// its hash is that of a missing record.
type RecordArrived struct {
	From    ID
	Encoded []byte
}

// Introduced reports that a member has sent its record in a datagram. The record is accepted once the member's signed
// hash of it (Tag) is known.
type Introduced struct{ Encoded []byte }

// FetchEnded reports that a FetchRecords has completed or failed. All its RecordArrived events precede this event.
type FetchEnded struct{ From ID }

// NewsArrived delivers a datagram of load reports (news) that was addressed to this node, and that the driver has
// decrypted (see SendNews).
type NewsArrived struct {
	From     ID // the authenticated sender, or empty if only an address is known
	Datagram []byte
}

// LoadChanged reports a change in this node's load. It may be sent at any rate.
type LoadChanged struct{ Load Load }

// RecordChanged requests a change to this node's own record. The Machine fills in the ID, incarnation and sequence.
// Every announcement costs each member some traffic, so changes in quick succession are announced together.
type RecordChanged struct{ Record Record }

// IncarnationRaised answers RaiseIncarnation once the node's new start number (incarnation) has been saved to disk.
type IncarnationRaised struct{ Incarnation uint64 }

// Probed reports that the failure detector of another node has probed this one, so that node lists this one as a
// member. The driver may leave out the probes of present members.
type Probed struct{ By ID }

// SyncEnded reports that the exchange of member lists that Sync started has completed or failed.
type SyncEnded struct{ With ID }

// SeedLearned adds a peer to dial when no other member is left. Seeds come from a join string, the address book or
// mDNS.
type SeedLearned struct{ Seed Seed }

// Lagging reports how much longer than usual this node waits for answers, because it is short of CPU time. Until the
// next such event, the Machine waits that much longer between load reports and between requests for records, and
// postpones the extra datagrams for Gauges.
type Lagging struct{ Patience time.Duration }

// maxOverloadDelay limits the extra wait between the messages of an overloaded node (see Lagging), so that its load reports
// still arrive well within MaxAge.
const maxOverloadDelay = 2 * time.Second

// Leaving reports that this node is about to leave the cluster. The Machine sends nothing after it.
type Leaving struct{}

// Tick reports that the time returned by NextWake has come.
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

// An Effect is an instruction to the driver. All effect types are declared in this package. The driver takes ownership
// of an effect's contents. It carries effects out in order, and none of them may block the next event.
type Effect interface{ effect() }

// SendNews tells the driver to encrypt Datagram, which holds load reports (news), and send it to To. The driver uses To
// as associated data, so that the datagram cannot be replayed to another member. Losing the datagram does no harm.
type SendNews struct {
	To       ID
	Datagram []byte // at most MaxDatagramLen bytes
	OnStream bool   // send it on a connection, and open one if necessary
}

// FetchRecords tells the driver to ask From, on one stream, for the records with these hashes. The driver reports each
// record as RecordArrived, and always finishes with FetchEnded. Only one fetch is in progress at a time, and the
// Machine stops waiting for it after FetchTimeout.
type FetchRecords struct {
	From   ID
	Hashes []Hash // at most MaxFetch
}

// Introduce tells the driver to encrypt this node's record for a member and to send it in one datagram. The driver must
// not change Encoded.
type Introduce struct {
	To      ID
	Encoded []byte // nil if the record is longer than MaxIntroductionLen
	// Announce says that the receiver may not know this node at all, so the driver also sends it the record's signed
	// hash (Tag).
	Announce bool
}

// Announce tells the driver to sign Tag and make it this node's Serf tag. Encoded is the matching record, which Records
// already serves.
type Announce struct {
	Tag     Tag // the hash and version of this node's record, not yet signed
	Encoded []byte
}

// Sync tells the driver to exchange the whole member list with a node that seems to have a different one. That node
// need not be a member yet. The driver answers with SyncEnded, whether the exchange succeeds or fails.
type Sync struct{ With ID }

// Redial tells the driver to connect to these seeds and join through them. Success shows up as MemberSeen, and failure
// needs no answer.
type Redial struct{ Seeds []Seed }

// RaiseIncarnation reports that other members have seen this node with a start number (incarnation) that the node does
// not remember. The driver saves an incarnation higher than Above to disk, and then answers with IncarnationRaised.
type RaiseIncarnation struct{ Above uint64 }

// Changed reports that the result of Member for ID has changed in the parts listed in What.
type Changed struct {
	ID   ID
	What Change
}

// A Change is a bit set that says which parts of a member have changed.
type Change uint8

// These are the bits of a Change.
const (
	ChangedState  Change = 1 << iota // the member became alive, suspect, left or failed, or was forgotten
	ChangedRecord                    // the member's record arrived
	// ChangedLevel means that the member's Level or its reason changed, or that its round-trip time was first measured.
	ChangedLevel
	ChangedStanding // the member's Standing bits changed, not merely its load figures
	ChangedUses     // the member's use of a cluster-wide quota changed
)

func (SendNews) effect()         {}
func (FetchRecords) effect()     {}
func (Introduce) effect()        {}
func (Announce) effect()         {}
func (Sync) effect()             {}
func (Redial) effect()           {}
func (RaiseIncarnation) effect() {}
func (Changed) effect()          {}

// Stats counts what a Machine has done and refused since it was created. The driver turns the counts into metrics.
type Stats struct {
	NewsSent      uint64 // datagrams of load reports (news) that were sent
	NewsSentBytes uint64 // the total size of the sent load datagrams, before encryption
	NewsUrgent    uint64 // load datagrams sent ahead of schedule, because a member has spare tasks
	NewsReceived  uint64 // datagrams of load reports that were accepted

	EntriesTaken   uint64 // received load reports that were newer than the stored ones
	EntriesKnown   uint64 // received load reports that were not newer than the stored ones
	EntriesUnknown uint64 // load reports about nodes that are not alive or suspect members
	EntriesExpired uint64 // load reports that were older than MaxAge
	EntriesRefused uint64 // load reports from another start of the member than its current one

	RefusedMalformed uint64 // datagrams that could not be decoded
	RefusedStranger  uint64 // datagrams from senders that are not alive or suspect members
	RefusedForged    uint64 // datagrams sent in another member's name
	RefusedReplay    uint64 // datagrams with an old sequence number, or from another start of the sender
	Refuted          uint64 // load reports about this node that it never sent

	TagsRolledBack uint64 // MemberSeen events with an older record version than the stored one
	TagsForked     uint64 // MemberSeen events with a second record hash for the same version
	MembersRefused uint64 // members refused at MaxMembers, or because the hashes of two IDs collide

	RecordsTaken   uint64
	RecordsRefused uint64 // records that were malformed, not needed, or did not match the signed hash
	Fetches        uint64
	FetchesFailed  uint64 // requests for records that returned none of the missing ones

	DigestsEqual    uint64
	DigestsDiffered uint64
	Syncs           uint64
	Redials         uint64
	Announcements   uint64
}

// Stats returns the counts so far.
func (m *Machine) Stats() Stats { return m.stats }
