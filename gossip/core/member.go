package core

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// An ID names a member: its libp2p peer ID, as the bytes that peer.ID holds, and
// its Serf name. This package compares IDs and never looks inside.
type ID string

// MaxIDLen bounds an ID, in bytes. An Ed25519 peer ID has 38.
const MaxIDLen = 64

// A handle stands for a member in load news, where a whole ID would triple the
// size of an entry. Only handles of members are accepted, so a made-up one has no
// effect. To get the handle of another member, an attacker needs a second preimage of
// 64 bits; two of 10,000 honest members share one with a chance of 1 in 10^11.
type shortID uint64

// shortIDOf hashes with a label of its own, so that no other hash of a peer ID
// can be passed off as one.
func shortIDOf(id ID) shortID {
	sum := sha256.Sum256([]byte("filch handle 1\x00" + string(id)))
	return shortID(binary.BigEndian.Uint64(sum[:8]))
}

// A State is the failure detector's verdict on a member.
type State uint8

// The states of a member. Alive and Suspect members are present: they count in
// the digest, and get news and requests for work.
const (
	Alive   State = iota + 1 // answers probes
	Suspect                  // missed its probes and may still refute
	Left                     // left the cluster by itself
	Failed                   // declared dead
)

// String returns the state's lower-case name.
func (s State) String() string {
	switch s {
	case Alive:
		return "alive"
	case Suspect:
		return "suspect"
	case Left:
		return "left"
	case Failed:
		return "failed"
	}
	return "unknown"
}

// Present reports whether a member in this state counts as present.
func (s State) Present() bool { return s == Alive || s == Suspect }

// A Load is how busy a node is, by its engine.
type Load struct {
	FreeCores int           // workers without a task
	Waiting   int           // waiting tasks that a thief could take
	Queued    time.Duration // estimated core time of the waiting tasks
	Cordoned  bool          // it starts nothing
	Working   bool          // jobs have it as their home
	Uses      [MaxUses]Use  // of amounts that members share; see uses.go
}

// Standing is the part of a load that other members need: whether to take work from a node, or to give it some.
type Standing uint8

// The parts of a Standing. A node has at most one of the first two. The other bits are
// kept and passed on, so that a later version can use them.
const (
	Surplus  Standing = 1 << iota // has tasks waiting that it cannot start soon
	Starved                       // has free cores and nothing waiting
	Cordoned                      // starts nothing, so that it can be taken out
	Working                       // is the home of jobs that have not ended

	surplusOrStarved = Surplus | Starved
)

// The least work worth announcing: it should outlast a steal, which takes a few
// round trips. Work below SurplusOff would be gone before a thief arrives; the gap between the two keeps a node
// at the limit from announcing at every task.
const (
	SurplusOn  = 100 * time.Millisecond // of core time per announcement
	SurplusOff = 20 * time.Millisecond
)

// Standing returns what to announce, given the last announcement.
func (l Load) Standing(was Standing) Standing {
	enough, is := SurplusOn, Standing(0)
	if was&Surplus != 0 {
		enough = SurplusOff
	}
	if l.Cordoned {
		is, l.FreeCores = Cordoned, 0
	}
	if l.Working {
		is |= Working
	}
	switch {
	case l.Waiting > 0 && l.FreeCores <= 0 && l.Queued >= enough:
		is |= Surplus
	case l.Waiting <= 0 && l.FreeCores > 0:
		is |= Starved
	}
	return is
}

// A Member is a snapshot of one member, this node included.
// Record is shared and must not be changed.
type Member struct {
	ID     ID
	State  State
	Tag    Tag
	Record *Record // nil until it has been fetched
	Level  Level
	Reason LevelReason
	RTT    time.Duration // 0 for unmeasured
	Since  time.Duration // when State began
	News   News
	Heard  bool     // whether News is from within MaxAge
	Marks  Standing // whether it is cordoned, and has jobs, if that is known; see marks.go
	Gauge  Gauge    // of its present incarnation; it stays when the member is gone
}

// News is the newest announced load of a member.
type News struct {
	Standing  Standing
	FreeCores int
	Queued    time.Duration // core time
	Age       time.Duration // since the member said so
}

func (m *Machine) snapshot(p *peer) Member {
	s := Member{
		ID: p.id, State: p.state, Tag: p.tag, Record: p.record,
		Level: p.level, Reason: p.levelReason, RTT: p.rtt, Since: p.stateSince, Marks: p.marks(m.now),
	}
	if p.hasGauge() {
		s.Gauge = p.gauge.Gauge
	}
	if b := &p.load; b.isFresh(m.now) {
		s.Heard = true
		s.News = News{b.standing, int(b.freeCores), b.queuedWork, m.now - b.sentAt}
	}
	return s
}

func (m *Machine) selfAsMember() Member {
	record := m.self.record
	return Member{
		ID: m.self.id, State: Alive, Tag: m.self.tag, Record: &record, Level: LevelSelf, Reason: BySelf, Gauge: m.news.gauge.Gauge,
		Marks: m.news.standing & markBits, Heard: true, News: News{m.news.standing, m.news.load.FreeCores, m.news.load.Queued, 0},
	}
}

// Candidates returns members with this standing by their newest news, no further than
// within, at most most of them: nearest first, and of one level the freshest
// news first. The steal itself finds out whether a candidate still has the work, or the room.
func (m *Machine) Candidates(standing Standing, within Level, most int) []Member {
	var found []*peer
	for _, p := range m.roster.present {
		if p.level <= within && p.load.standing&standing != 0 && p.load.isFresh(m.now) {
			found = append(found, p)
		}
	}
	slices.SortFunc(found, func(a, b *peer) int {
		return cmp.Or(cmp.Compare(a.level, b.level), cmp.Compare(b.load.sentAt, a.load.sentAt), cmp.Compare(a.id, b.id))
	})
	members := make([]Member, 0, min(len(found), max(most, 0)))
	for _, p := range found[:cap(members)] {
		members = append(members, m.snapshot(p))
	}
	return members
}
