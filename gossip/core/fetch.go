package core

import (
	"cmp"
	"slices"
	"time"
)

// A node fetches the records that their owners have not sent to it (see introduce.go). A newcomer needs all of them at
// once, and asking each owner would open a connection between every two nodes. So a node asks one peer at a time for as
// many records as fit, and asks the peer that had most of a batch for the next one, too. It first asks peers with which
// it has a connection anyway. Only if they fail, it dials a random member or the owner.
const (
	MaxFetch     = 128                    // hashes in one request: some 50 KB of answers
	FetchDelay   = 100 * time.Millisecond // lets a batch form after the first want
	FetchGap     = 50 * time.Millisecond  // between two fetches
	FetchAgain   = 200 * time.Millisecond // before the rest is requested again, if a part came, ± half
	FetchTimeout = 5 * time.Second        // for an answer that never ends
	FetchRetry   = time.Second            // the same if nothing came
	maxRetry     = time.Minute            // the longest interval between retries
	patientTries = 8                      // tries before the interval grows
)

// ownerAsks is how many members in all ask the owner of a new record
// in the first round. Each round doubles it.
const ownerAsks = 8

// connectedTries is how many fetches of a record must bring nothing before a node dials a peer for it.
const connectedTries = 2

// MaxCached bounds the encoded records that are kept for other members, in bytes. Beyond it no record is
// fetched until members leave; all 10,000 typical ones are 4 MB.
const MaxCached = 32 << 20

// A want is the missing record of a present member.
type want struct {
	wanted bool
	tries  int           // that brought no wanted record
	at     time.Duration // earliest time of the next try
	asked  bool          // part of the fetch in progress
	index  int           // in fetch.wanting
}

type fetch struct {
	wanting []*peer
	due     time.Duration // when to look again, or Never
	from    *peer         // the peer that has been asked, or nil
	good    *peer         // the peer that delivered most of the last batch
	brought int           // wanted records that from has delivered
	cached  int           // bytes of all encoded records
}

func (f *fetch) begin() { f.due = Never }

func (m *Machine) wantRecord(p *peer) {
	if p.want.wanted {
		p.want.tries, p.want.at, p.want.asked = 0, m.now, false // another record than before
	} else {
		p.want = want{wanted: true, at: m.now, index: len(m.fetch.wanting)}
		m.fetch.wanting = append(m.fetch.wanting, p)
	}
	if m.fetch.from == nil {
		m.fetch.due = min(m.fetch.due, m.now+m.patience+m.jitter(FetchDelay, 50))
	}
}

func (m *Machine) unwant(p *peer) {
	if m.fetch.from == p {
		m.fetchEnded(p.id)
	}
	if m.fetch.good == p {
		m.fetch.good = nil
	}
	if p.want.wanted {
		m.fetch.remove(p)
	}
}

// remove drops p's want, in constant time.
func (f *fetch) remove(p *peer) {
	all := f.wanting
	last := all[len(all)-1]
	all[p.want.index], last.want.index = last, p.want.index
	f.wanting = all[:len(all)-1]
	p.want = want{}
	if len(f.wanting) == 0 && f.from == nil {
		f.due = Never
	}
}

func (m *Machine) fetchIfDue() {
	if m.now < m.fetch.due {
		return
	}
	if m.fetch.from != nil {
		m.fetchEnded(m.fetch.from.id) // the time-out
		return
	}
	m.fetch.due = Never
	batch := m.wantedNow()
	switch {
	case len(batch) == 0:
		m.planFetch(FetchGap)
		return
	case m.fetch.cached >= MaxCached:
		m.planFetch(maxRetry)
		return
	}
	from := m.choosePeer(batch)
	hashes := make([]Hash, len(batch))
	for i, p := range batch {
		p.want.asked = true
		hashes[i] = p.tag.Hash
	}
	m.fetch.from, m.fetch.brought, m.fetch.due = from, 0, m.now+FetchTimeout
	m.stats.Fetches++
	m.do(FetchRecords{From: from.id, Hashes: hashes})
}

func (m *Machine) wantedNow() (batch []*peer) {
	for _, p := range m.fetch.wanting {
		if p.want.at <= m.now && len(batch) < MaxFetch {
			batch = append(batch, p)
		}
	}
	return batch
}

// choosePeer chooses the peer for a batch. The owner certainly has its record; others may have more of the
// batch, unless it is small: those records are new, and only their owners have them. The want with the most failed tries decides.
func (m *Machine) choosePeer(batch []*peer) *peer {
	most := slices.MaxFunc(batch, func(a, b *peer) int { return cmp.Compare(a.want.tries, b.want.tries) })
	tries := most.want.tries
	if tries < connectedTries && len(m.roster.present) >= ownerAsks { // in a smaller cluster all are connected soon anyway
		if p := m.connectedPeer(most); p != nil {
			return p
		}
	}
	byChance := m.rand.IntN(len(m.roster.present)) < ownerAsks<<min(tries, 16)
	switch {
	case byChance && (tries > 0 || m.fetch.good == nil || len(batch) < ownerAsks):
		return most
	case m.fetch.good != nil:
		return m.fetch.good
	}
	return m.randomPeer()
}

// connectedPeer returns the best of the present members that can be asked without a handshake, or nil if there is none.
// The best is the owner of a wanted record, then the peer that had most of the last batch, then any.
func (m *Machine) connectedPeer(owner *peer) *peer {
	if m.connected == nil {
		return nil
	}
	var peers []*peer
	for _, id := range m.connected() {
		if p := m.roster.byID[id]; p != nil && p.state.Present() {
			peers = append(peers, p)
		}
	}
	switch {
	case len(peers) == 0:
		return nil
	case slices.Contains(peers, owner):
		return owner
	case slices.Contains(peers, m.fetch.good):
		return m.fetch.good
	}
	return peers[m.rand.IntN(len(peers))]
}

func (m *Machine) recordArrived(e RecordArrived) {
	p, first := m.takeRecord(e.Encoded)
	if p == nil {
		m.stats.RecordsRefused++
		return
	}
	if m.fetch.from != nil && m.fetch.from.id == e.From {
		m.fetch.brought++
	}
	if first { // the owner has not introduced itself, so it probably does not know this node
		m.introduceTo(p, tagAndRecord)
	}
}

// takeRecord stores a record if it is missing and its owner's tag names it. It returns the owner, or nil if it has not
// stored the record, and whether the record is the first one of the owner's incarnation.
func (m *Machine) takeRecord(encoded []byte) (owner *peer, first bool) {
	r, err := DecodeRecord(encoded)
	p := m.roster.byID[r.ID]
	if err != nil || p == nil || !p.want.wanted || HashOf(encoded) != p.tag.Hash ||
		r.Incarnation != p.tag.Incarnation || r.Sequence != p.tag.Sequence {
		return nil, false
	}
	first = p.record == nil || p.record.Incarnation != r.Incarnation
	m.stats.RecordsTaken++
	m.fetch.remove(p)
	p.record = &r
	m.keep(p, encoded)
	m.do(Changed{p.id, ChangedRecord})
	m.placeAgain(p)
	return p, first
}

func (m *Machine) fetchEnded(from ID) {
	if m.fetch.from == nil || m.fetch.from.id != from {
		return
	}
	asked := 0
	luck := m.jitter(time.Second, 50) // one for all, so that records that were missed together fit into one request
	for _, p := range m.fetch.wanting {
		w := &p.want
		if !w.asked {
			continue
		}
		asked++
		w.asked = false
		wait := FetchAgain
		if m.fetch.brought == 0 {
			w.tries++
			wait = retryAfter(w.tries)
		}
		w.at = m.now + m.patience + time.Duration(float64(wait)*luck.Seconds())
	}
	m.fetch.good = nil
	switch {
	case m.fetch.brought == 0:
		m.stats.FetchesFailed++
	case m.fetch.brought >= asked:
		m.fetch.good = m.fetch.from
	}
	m.fetch.from = nil
	m.planFetch(FetchGap)
}

func retryAfter(tries int) time.Duration {
	return min(FetchRetry<<min(max(tries-patientTries, 0), 10), maxRetry)
}

// planFetch sets the time of the next fetch: that of the first want, but not before gap.
func (m *Machine) planFetch(gap time.Duration) {
	m.fetch.due = Never
	for _, p := range m.fetch.wanting {
		m.fetch.due = min(m.fetch.due, max(p.want.at, m.now+gap))
	}
}

// keep caches p's encoded record, or drops it if nil.
func (m *Machine) keep(p *peer, encoded []byte) {
	m.fetch.cached += len(encoded) - len(p.encoded)
	p.encoded = encoded
}

// Records returns the encoded records with these hashes that this node has: its
// own and those of present members. The server of a peer's request bounds the hashes
// by MaxFetch.
func (m *Machine) Records(hashes []Hash) (encoded [][]byte) {
	asked := make(map[Hash]bool, len(hashes))
	for _, h := range hashes {
		asked[h] = true
	}
	if asked[m.self.tag.Hash] {
		encoded = append(encoded, m.self.encoded)
	}
	for _, p := range m.roster.present {
		if p.encoded != nil && asked[p.tag.Hash] {
			encoded = append(encoded, p.encoded)
		}
	}
	return encoded
}
