package cost

import "time"

// A Model holds one node's measurements of how long tasks take on each member. All now arguments must come from one
// monotonic clock. A Model is not safe for concurrent use. Create one with New.
type Model struct {
	peers             []peerStats // the known members; a member's index is its slot, and an empty ID marks a free slot
	slotByID          map[string]int32
	freeSlots         []int32
	selfSlot          int32                     // the index of this node in peers, or −1 if it is not known yet
	functions         map[string]*functionStats // recently used functions, by name
	previousFunctions map[string]*functionStats // the entries that were in functions when it last became full
	accuracy          accuracyStats
}

// maxFunctions is the size of Model.functions. With previousFunctions, a Model remembers at most twice as many functions.
const maxFunctions = 4096

// reasonUnknownMember is the Away reason of a peer that is known only from outcomes.
const reasonUnknownMember = "is not known to be in the cluster"

// MaxPeers bounds the known members.
const MaxPeers = 1 << 16

// New returns an empty Model.
func New() *Model {
	return &Model{slotByID: make(map[string]int32), selfSlot: -1, functions: make(map[string]*functionStats)}
}

// Meet replaces the list of members, which includes this node. Members that are missing from list are forgotten along
// with their samples; the remaining members keep theirs. Meet does not retain list.
func (m *Model) Meet(list []Peer) {
	met := 0
	for k := range list {
		m.Update(list[k])
		met++
	}
	if len(m.slotByID) <= met {
		return
	}
	here := make(map[string]bool, met)
	for k := range list {
		here[list[k].ID] = true
	}
	for id, slot := range m.slotByID {
		if !here[id] {
			m.removePeer(id, slot)
		}
	}
}

// Update adds a member or replaces its description.
func (m *Model) Update(from Peer) {
	slot, known := m.slotByID[from.ID]
	if !known {
		if from.ID == "" || len(m.slotByID) >= MaxPeers {
			return
		}
		if n := len(m.freeSlots); n > 0 {
			slot, m.freeSlots = m.freeSlots[n-1], m.freeSlots[:n-1]
		} else {
			slot = int32(len(m.peers))
			m.peers = append(m.peers, peerStats{slot: slot})
		}
		m.slotByID[from.ID] = slot
	}
	if from.Self {
		m.selfSlot = slot
	}
	m.peers[slot].update(from)
}

func (m *Model) removePeer(id string, slot int32) {
	delete(m.slotByID, id)
	m.peers[slot] = peerStats{slot: slot, generation: m.peers[slot].generation + 1}
	m.freeSlots = append(m.freeSlots, slot)
	if m.selfSlot == slot {
		m.selfSlot = -1
	}
}

func (m *Model) findPeer(id string) *peerStats {
	if slot, ok := m.slotByID[id]; ok {
		return &m.peers[slot]
	}
	return nil
}

// Learn records a sample of the named function on a member. The sample of an unknown peer is kept until the next Meet,
// which either makes the peer a candidate or forgets it.
func (m *Model) Learn(now time.Duration, name, peer string, s Sample) {
	p := m.findPeer(peer)
	if p == nil {
		m.Update(Peer{ID: peer, Away: reasonUnknownMember})
		p = m.findPeer(peer)
	}
	if p == nil || s.Ran < 0 {
		return
	}
	f := m.ensureFunction(name)
	f.learn(now, p, s)
	t := f.ensureRunTimeStats(p)
	t.lastOutcomeAt, t.lastRunTime = max(now, 1), float64(s.Ran)
	p.recomputeSpeed()
}

// ensureFunction returns the statistics of the named function, and creates them if needed.
func (m *Model) ensureFunction(name string) *functionStats {
	f := m.functions[name]
	if f != nil {
		return f
	}
	if f = m.previousFunctions[name]; f == nil {
		f = &functionStats{lastLogInputSize: logSize(0), lastPlacement: placement{peerSlot: -1}, trial: trial{slot: -1}}
	}
	if len(m.functions) >= maxFunctions {
		m.previousFunctions, m.functions = m.functions, make(map[string]*functionStats)
	}
	m.functions[name] = f
	return f
}
