package cost

import "time"

// A Model holds one node's measurements of how long tasks take on each member. All now arguments must come from one
// monotonic clock. A Model is not safe for concurrent use. Create one with New.
type Model struct {
	peers     []peer // indexed by slot; an empty ID marks a free slot
	slots     map[string]int32
	free      []int32
	self      int32                // slot of this node, or −1 if it is not known yet
	functions map[string]*function // recently used
	old       map[string]*function // the previous generation; dropped when functions is full
	errors    errorRatio
}

// maxFunctions is the size of one generation of the function cache. A Model remembers at most twice as many.
const maxFunctions = 4096

// notMet is the Away reason of a peer that is known only from outcomes.
const notMet = "is not known to be in the cluster"

// MaxPeers bounds the known members.
const MaxPeers = 1 << 16

// New returns an empty Model.
func New() *Model {
	return &Model{slots: make(map[string]int32), self: -1, functions: make(map[string]*function)}
}

// Meet replaces the list of members, which includes this node. Members that are missing from list are forgotten along
// with their samples; the remaining members keep theirs. Meet does not retain list.
func (m *Model) Meet(list []Peer) {
	met := 0
	for k := range list {
		m.Update(list[k])
		met++
	}
	if len(m.slots) <= met {
		return
	}
	here := make(map[string]bool, met)
	for k := range list {
		here[list[k].ID] = true
	}
	for id, slot := range m.slots {
		if !here[id] {
			m.leave(id, slot)
		}
	}
}

// Update adds a member or replaces its description.
func (m *Model) Update(from Peer) {
	slot, known := m.slots[from.ID]
	if !known {
		if from.ID == "" || len(m.slots) >= MaxPeers {
			return
		}
		if n := len(m.free); n > 0 {
			slot, m.free = m.free[n-1], m.free[:n-1]
		} else {
			slot = int32(len(m.peers))
			m.peers = append(m.peers, peer{slot: slot})
		}
		m.slots[from.ID] = slot
	}
	if from.Self {
		m.self = slot
	}
	m.peers[slot].become(from)
}

func (m *Model) leave(id string, slot int32) {
	delete(m.slots, id)
	m.peers[slot] = peer{slot: slot, born: m.peers[slot].born + 1}
	m.free = append(m.free, slot)
	if m.self == slot {
		m.self = -1
	}
}

func (m *Model) peer(id string) *peer {
	if slot, ok := m.slots[id]; ok {
		return &m.peers[slot]
	}
	return nil
}

// Learn records a sample of the named function on a member. The sample of an unknown peer is kept until the next Meet,
// which either makes the peer a candidate or forgets it.
func (m *Model) Learn(now time.Duration, name, peer string, s Sample) {
	p := m.peer(peer)
	if p == nil {
		m.Update(Peer{ID: peer, Away: notMet})
		p = m.peer(peer)
	}
	if p == nil || s.Ran < 0 {
		return
	}
	f := m.function(name)
	f.learn(now, p, s)
	t := f.track(p)
	t.seen, t.ran = max(now, 1), float64(s.Ran)
	p.settle()
}

// function returns the function of that name, and creates it if needed.
func (m *Model) function(name string) *function {
	f := m.functions[name]
	if f != nil {
		return f
	}
	if f = m.old[name]; f == nil {
		f = &function{asked: logSize(0), stay: stay{peer: -1}, trial: trial{peer: -1}}
	}
	if len(m.functions) >= maxFunctions {
		m.old, m.functions = m.functions, make(map[string]*function)
	}
	m.functions[name] = f
	return f
}
