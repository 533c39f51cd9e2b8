package core

import (
	"slices"
	"time"
)

// A Seed is a peer through which this node can join the cluster.
type Seed struct {
	ID    ID // empty if only addresses are known
	Addrs []string
}

// These constants set when a node dials the peers through which it can join the cluster (seeds). A node without present
// members dials a few seeds at a time, indefinitely and with exponential backoff. Jitter keeps the nodes of a restarted
// rack from dialling in step. A node with present members still dials an absent seed occasionally, because after a
// partition both halves have members. It begins with short intervals, because nodes that restart together may at first
// form separate groups.
const (
	MaxSeeds              = 256
	redialBatchSize       = 3
	firstRedialDelayAlone = time.Second
	maxRedialDelayAlone   = time.Minute
	// firstRedialDelayJoined is the time from the arrival of a node's first member until the node dials a Seed that is
	// not a member.
	firstRedialDelayJoined = 4 * time.Second
	// maxRedialDelayJoined is the longest interval between dials of Seeds while the node has other members.
	maxRedialDelayJoined = 90 * time.Second
	redialJitterPercent  = 50
	// numPreferredSeeds is how many of the seeds that were learned first are never replaced, and are dialled in every
	// round while the node is alone. They are its latest contacts before it started, whereas a random seed of an old
	// cluster has probably departed.
	numPreferredSeeds = 3
	// numLatestFailures is how many of the members that failed last get an extra dial. After a partition, they are the
	// other side, which would otherwise be hard to find among the many members of an old cluster that are gone for good.
	numLatestFailures = 3
	// A failed dial costs about 15 KB, so a stranded node (metered.go) dials rarely. With the jitter, it still finds a
	// returning server within five minutes.
	firstRedialDelayStranded, maxRedialDelayStranded = time.Minute, 4 * time.Minute
	strandedJitterPercent                            = 10
)

type seedState struct {
	all      []Seed
	redialAt time.Duration
	backoff  time.Duration // the current interval between two attempts to join through a Seed
	isAlone  bool

	server      Seed // the latest member that could be this metered node's contact; it has no ID if there was none
	wasStranded bool
}

func (s *seedState) init(now time.Duration) {
	s.redialAt, s.backoff, s.isAlone = Never, firstRedialDelayAlone, true
}

func (m *Machine) addSeed(s Seed) {
	if len(s.Addrs) == 0 || len(s.ID) > MaxIDLen || s.ID == m.self.id {
		return
	}
	all := m.seeds.all
	i := slices.IndexFunc(all, func(t Seed) bool {
		return s.ID != "" && t.ID == s.ID || s.ID == "" && t.ID == "" && slices.Equal(t.Addrs, s.Addrs)
	})
	switch {
	case i >= 0:
		all[i].Addrs = slices.Clone(s.Addrs)
	case len(all) < MaxSeeds:
		m.seeds.all = append(all, Seed{s.ID, slices.Clone(s.Addrs)})
	default:
		replaceable := all[numPreferredSeeds:]
		replaceable[m.rand.IntN(len(replaceable))] = Seed{s.ID, slices.Clone(s.Addrs)}
	}
	m.scheduleRedial()
}

// scheduleRedial resets the backoff and schedules the next attempt to join through a known peer (seed) when the node
// gets its first seed, gets its first present member, or loses its last one.
func (m *Machine) scheduleRedial() {
	s := &m.seeds
	alone := len(m.roster.present) == 0
	stranded := m.IsStranded()
	switch {
	case stranded && s.server.ID != "":
		if !s.wasStranded {
			s.backoff = firstRedialDelayStranded
			s.redialAt = m.now + m.jitter(s.backoff, strandedJitterPercent)
		}
	case len(s.all) == 0:
		s.redialAt = Never
	case alone && (!s.isAlone || s.redialAt == Never):
		s.backoff = firstRedialDelayAlone
		s.redialAt = m.now + m.jitter(s.backoff, redialJitterPercent)
	case !alone && (s.isAlone || s.redialAt == Never):
		s.backoff = firstRedialDelayJoined
		s.redialAt = m.now + m.jitter(s.backoff, redialJitterPercent)
	}
	s.isAlone, s.wasStranded = alone, stranded
}

func (m *Machine) redialIfDue() {
	m.scheduleRedial()
	s := &m.seeds
	if m.now < s.redialAt {
		return
	}
	if s.wasStranded {
		s.backoff = min(2*s.backoff, maxRedialDelayStranded)
		s.redialAt = m.now + m.jitter(s.backoff, strandedJitterPercent)
		m.stats.Redials++
		m.emit(Redial{Seeds: m.likelyServers()})
		return
	}
	most := 1
	if s.isAlone {
		most = redialBatchSize
		s.backoff = min(2*s.backoff, maxRedialDelayAlone)
	} else {
		s.backoff = min(2*s.backoff, maxRedialDelayJoined)
	}
	s.redialAt = m.now + m.jitter(s.backoff, redialJitterPercent)
	if m.IsQuiet() {
		return
	}
	if chosen := m.withLatestFailure(m.absentSeeds(most)); len(chosen) > 0 {
		m.stats.Redials++
		m.emit(Redial{Seeds: chosen})
	}
}

// likelyServers returns the peers that a stranded node dials: its last server, even if that has left gracefully, and one
// other that is not known to be metered. A node that has had no server since its start takes its first seed for it.
func (m *Machine) likelyServers() []Seed {
	first := m.seeds.server
	if first.ID == "" {
		first = m.seeds.all[0]
	}
	chosen := []Seed{{first.ID, slices.Clone(first.Addrs)}}
	for _, s := range m.absentSeeds(MaxSeeds) {
		p := m.roster.byID[s.ID]
		switch {
		case s.ID == first.ID: // the seed may have an address that the server itself does not know
			chosen[0].Addrs = append(s.Addrs, slices.DeleteFunc(chosen[0].Addrs, func(a string) bool { return slices.Contains(s.Addrs, a) })...)
		case len(chosen) == 1 && (p == nil || !p.record.IsMetered()):
			chosen = append(chosen, s)
		}
	}
	return chosen
}

// absentSeeds picks random peers to join through (seeds) that are not present members, up to the given number. It skips
// members that have left gracefully. A seed without an ID could be any peer, so it is picked only while this node is
// alone. A node that is alone also gets its preferred seeds, beyond the given number.
func (m *Machine) absentSeeds(most int) (chosen []Seed) {
	for _, i := range m.rand.Perm(len(m.seeds.all)) {
		s := m.seeds.all[i]
		p := m.roster.byID[s.ID]
		if p != nil && (p.state.Present() || p.state == Left) || s.ID == "" && !m.seeds.isAlone {
			continue
		}
		isPreferred := m.seeds.isAlone && i < numPreferredSeeds
		if isPreferred || len(chosen) < most {
			chosen = append(chosen, Seed{s.ID, slices.Clone(s.Addrs)})
		}
	}
	return chosen
}

// IsOldFailure reports whether a failed member is unlikely to be on the other side of a partition, because many members
// have failed well after it. Such a member is dialled only as a seed. Otherwise every node of an old cluster would
// make a futile dial at each of Serf's attempts to reconnect.
func (m *Machine) IsOldFailure(id ID) bool {
	const manyFailures, wellAfter = 8, time.Minute
	failed, later := m.roster.byID[id], 0
	if failed == nil || failed.state != Failed {
		return false
	}
	for _, p := range m.roster.departed {
		if p.state == Failed && p.stateSince > failed.stateSince+wellAfter {
			later++
		}
	}
	return later >= manyFailures
}

// withLatestFailure adds one of the members that failed last to the chosen seeds, unless one of these is among them.
func (m *Machine) withLatestFailure(chosen []Seed) []Seed {
	var latest []Seed
	for _, p := range slices.Backward(m.roster.departed) {
		if p.state == Failed && p.record != nil && len(latest) < numLatestFailures {
			latest = append(latest, Seed{p.id, p.record.Addrs})
		}
	}
	isLatest := func(s Seed) bool {
		return slices.ContainsFunc(latest, func(other Seed) bool { return other.ID == s.ID })
	}
	if len(latest) == 0 || slices.ContainsFunc(chosen, isLatest) {
		return chosen
	}
	s := latest[m.rand.IntN(len(latest))]
	return append(chosen, Seed{s.ID, slices.Clone(s.Addrs)})
}
