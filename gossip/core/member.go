package core

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// An ID identifies a member. It holds the raw bytes of the member's libp2p peer ID, whose text form is the member's
// name in Serf. This package only compares and hashes IDs.
type ID string

// MaxIDLen is the maximum length of an ID, in bytes. An Ed25519 peer ID has 38.
const MaxIDLen = 64

// A shortID is a 64-bit hash that stands for a member in load reports, where a whole ID would triple the size of a
// report. Only the short IDs of members are accepted, so an invented one has no effect. To get the short ID of another
// member, an attacker needs a second preimage of 64 bits. Two of 10,000 honest members share one with a chance of about
// 3 in 10^12.
type shortID uint64

// shortIDOf returns the short ID of a member. The hash has its own prefix, so that no other hash of a peer ID can be
// passed off as a short ID.
func shortIDOf(id ID) shortID {
	sum := sha256.Sum256([]byte("filch handle 1\x00" + string(id)))
	return shortID(binary.BigEndian.Uint64(sum[:8]))
}

// A State is the failure detector's verdict on a member.
type State uint8

// These are the states of a member. Alive and Suspect members are called present: they count in the hash of the member
// list (digest), and get load reports and requests for work.
const (
	Alive   State = iota + 1 // the member answers probes
	Suspect                  // the member has missed probes, but may still refute the suspicion
	Left                     // the member has left the cluster gracefully
	Failed                   // the member was declared dead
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

// Present reports whether s is Alive or Suspect.
func (s State) Present() bool { return s == Alive || s == Suspect }

// A Load describes how busy a node is, as reported by its scheduler.
type Load struct {
	FreeCores int           // workers without a task
	Waiting   int           // waiting tasks that a thief could take
	Queued    time.Duration // estimated core time of the waiting tasks
	Cordoned  bool          // the node starts no new tasks
	Working   bool          // the node is the home node of unfinished jobs
	Uses      [MaxUses]Use  // the node's use of cluster-wide quotas; see uses.go
}

// Standing summarises a node's load for other members: whether to take work from the node, or to give it some.
type Standing uint8

// These are the bits of a Standing. A node has at most one of Surplus and Starved. Unknown bits are stored and
// forwarded, so that a later release can use them.
const (
	Surplus  Standing = 1 << iota // the node has waiting tasks that it cannot start soon
	Starved                       // the node has free cores and no waiting tasks
	Cordoned                      // the node starts no new tasks, so that it can be taken out of service
	Working                       // the node is the home node of unfinished jobs

	surplusOrStarved = Surplus | Starved
)

// A node announces that it has tasks for thieves (Surplus) when the estimated core time of its waiting tasks reaches
// SurplusOn, and withdraws that below SurplusOff. The work should outlast a steal, which takes a few round trips; less
// than SurplusOff would be gone before a thief arrives. The gap between the two keeps a node near the limit from
// changing its announcement with every task.
const (
	SurplusOn  = 100 * time.Millisecond // the waiting core time at which a node announces tasks for thieves
	SurplusOff = 20 * time.Millisecond
)

// Standing returns the summary of this load to announce to other members, such as Surplus or Starved. The argument was
// is the summary that was announced last.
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
	Record *Record // the member's description of itself; nil until it has been fetched
	Level  Level
	Reason LevelReason
	RTT    time.Duration // the round-trip time to the member; 0 if it has not been measured
	Since  time.Duration // when the member entered State
	News   News
	Heard  bool     // the field News holds a load report that is younger than MaxAge
	Marks  Standing // the member's Cordoned and Working bits, as far as they are known
	Gauge  Gauge    // what the member has published since its latest start; retained after it departs
}

// News is the latest load that a member has announced.
type News struct {
	Standing  Standing
	FreeCores int
	Queued    time.Duration // the estimated core time of the waiting tasks
	Age       time.Duration // the time since the member sent this load report
}

func (m *Machine) snapshot(p *peer) Member {
	s := Member{
		ID: p.id, State: p.state, Tag: p.tag, Record: p.record,
		Level: p.level, Reason: p.levelReason, RTT: p.rtt, Since: p.stateSince, Marks: p.currentStatusMark(m.now),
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
		Marks: m.news.standing & statusMarkBits, Heard: true, News: News{m.news.standing, m.news.load.FreeCores, m.news.load.Queued, 0},
	}
}

// Candidates returns members that last announced the given standing, such as Surplus or Starved, and that are no
// further away than within. The argument most limits their number. The nearest come first, and within a level those
// with the freshest load reports. Only the steal itself finds out whether a candidate still has the work, or the free
// cores.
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
