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
	MaxFetch                = 128                    // hashes in one request: some 50 KB of answers
	FetchDelay              = 100 * time.Millisecond // lets a batch form after the first want
	FetchGap                = 50 * time.Millisecond  // between two fetches
	FetchAgain              = 200 * time.Millisecond // before the rest is requested again, if a part came, ± half
	FetchTimeout            = 5 * time.Second        // for an answer that never ends
	FetchRetry              = time.Second            // the same if nothing came
	maxFetchRetryDelay      = time.Minute            // the longest interval between retries
	fetchTriesBeforeBackoff = 8                      // tries before the interval grows
)

// expectedOriginFetchers is how many members in all ask the owner of a new record
// in the first round. Each round doubles it.
const expectedOriginFetchers = 8

// fetchTriesBeforeDial is how many fetches of a record must bring nothing before a node dials a peer for it.
const fetchTriesBeforeDial = 2

// MaxCached bounds the encoded records that are kept for other members, in bytes. Beyond it no record is
// fetched until members leave; all 10,000 typical ones are 4 MB.
const MaxCached = 32 << 20

// A want is the missing record of a present member.
type missingRecord struct {
	isMissing     bool
	failedFetches int           // that brought no wanted record
	retryAt       time.Duration // earliest time of the next try
	inFlight      bool          // part of the fetch in progress
	index         int           // in fetch.wanting
}

type fetchState struct {
	missing         []*peer
	fetchAt         time.Duration // when to look again, or Never
	server          *peer         // the peer that has been asked, or nil
	preferredServer *peer         // the peer that delivered most of the last batch
	receivedCount   int           // wanted records that from has delivered
	cachedBytes     int           // bytes of all encoded records
}

func (f *fetchState) init() { f.fetchAt = Never }

func (m *Machine) markRecordMissing(p *peer) {
	if p.missingRecord.isMissing {
		p.missingRecord.failedFetches, p.missingRecord.retryAt, p.missingRecord.inFlight = 0, m.now, false // another record than before
	} else {
		p.missingRecord = missingRecord{isMissing: true, retryAt: m.now, index: len(m.fetch.missing)}
		m.fetch.missing = append(m.fetch.missing, p)
	}
	if m.fetch.server == nil {
		m.fetch.fetchAt = min(m.fetch.fetchAt, m.now+m.lagDelay+m.jitter(FetchDelay, 50))
	}
}

func (m *Machine) cancelFetchFor(p *peer) {
	if m.fetch.server == p {
		m.finishFetch(p.id)
	}
	if m.fetch.preferredServer == p {
		m.fetch.preferredServer = nil
	}
	if p.missingRecord.isMissing {
		m.fetch.remove(p)
	}
}

// remove drops p's want, in constant time.
func (f *fetchState) remove(p *peer) {
	all := f.missing
	last := all[len(all)-1]
	all[p.missingRecord.index], last.missingRecord.index = last, p.missingRecord.index
	f.missing = all[:len(all)-1]
	p.missingRecord = missingRecord{}
	if len(f.missing) == 0 && f.server == nil {
		f.fetchAt = Never
	}
}

func (m *Machine) fetchIfDue() {
	if m.now < m.fetch.fetchAt {
		return
	}
	if m.fetch.server != nil {
		m.finishFetch(m.fetch.server.id) // the time-out
		return
	}
	m.fetch.fetchAt = Never
	batch := m.nextFetchBatch()
	switch {
	case len(batch) == 0:
		m.scheduleFetch(FetchGap)
		return
	case m.fetch.cachedBytes >= MaxCached:
		m.scheduleFetch(maxFetchRetryDelay)
		return
	}
	from := m.chooseFetchServer(batch)
	hashes := make([]Hash, len(batch))
	for i, p := range batch {
		p.missingRecord.inFlight = true
		hashes[i] = p.tag.Hash
	}
	m.fetch.server, m.fetch.receivedCount, m.fetch.fetchAt = from, 0, m.now+FetchTimeout
	m.stats.Fetches++
	m.emit(FetchRecords{From: from.id, Hashes: hashes})
}

func (m *Machine) nextFetchBatch() (batch []*peer) {
	for _, p := range m.fetch.missing {
		if p.missingRecord.retryAt <= m.now && len(batch) < MaxFetch {
			batch = append(batch, p)
		}
	}
	return batch
}

// chooseFetchServer chooses the peer for a batch. The owner certainly has its record; others may have more of the
// batch, unless it is small: those records are new, and only their owners have them. The want with the most failed tries decides.
func (m *Machine) chooseFetchServer(batch []*peer) *peer {
	most := slices.MaxFunc(batch, func(a, b *peer) int { return cmp.Compare(a.missingRecord.failedFetches, b.missingRecord.failedFetches) })
	tries := most.missingRecord.failedFetches
	if tries < fetchTriesBeforeDial && len(m.roster.present) >= expectedOriginFetchers { // in a smaller cluster all are connected soon anyway
		if p := m.bestConnectedPeer(most); p != nil {
			return p
		}
	}
	byChance := m.rand.IntN(len(m.roster.present)) < expectedOriginFetchers<<min(tries, 16)
	switch {
	case byChance && (tries > 0 || m.fetch.preferredServer == nil || len(batch) < expectedOriginFetchers):
		return most
	case m.fetch.preferredServer != nil:
		return m.fetch.preferredServer
	}
	return m.randomPeer()
}

// bestConnectedPeer returns the best of the present members that can be asked without a handshake, or nil if there is none.
// The best is the owner of a wanted record, then the peer that had most of the last batch, then any.
func (m *Machine) bestConnectedPeer(owner *peer) *peer {
	if m.connectedPeers == nil {
		return nil
	}
	var peers []*peer
	for _, id := range m.connectedPeers() {
		if p := m.roster.byID[id]; p != nil && p.state.Present() {
			peers = append(peers, p)
		}
	}
	switch {
	case len(peers) == 0:
		return nil
	case slices.Contains(peers, owner):
		return owner
	case slices.Contains(peers, m.fetch.preferredServer):
		return m.fetch.preferredServer
	}
	return peers[m.rand.IntN(len(peers))]
}

func (m *Machine) handleRecordArrived(e RecordArrived) {
	p, first := m.acceptRecord(e.Encoded)
	if p == nil {
		m.stats.RecordsRefused++
		return
	}
	if m.fetch.server != nil && m.fetch.server.id == e.From {
		m.fetch.receivedCount++
	}
	if first { // the owner has not introduced itself, so it probably does not know this node
		m.queueIntroduction(p, tagAndRecord)
	}
}

// acceptRecord stores a record if it is missing and its owner's tag names it. It returns the owner, or nil if it has not
// stored the record, and whether the record is the first one of the owner's incarnation.
func (m *Machine) acceptRecord(encoded []byte) (owner *peer, first bool) {
	r, err := DecodeRecord(encoded)
	p := m.roster.byID[r.ID]
	if err != nil || p == nil || !p.missingRecord.isMissing || HashOf(encoded) != p.tag.Hash ||
		r.Incarnation != p.tag.Incarnation || r.Sequence != p.tag.Sequence {
		return nil, false
	}
	first = p.record == nil || p.record.Incarnation != r.Incarnation
	m.stats.RecordsTaken++
	m.fetch.remove(p)
	p.record = &r
	m.cacheRecord(p, encoded)
	m.emit(Changed{p.id, ChangedRecord})
	m.updateLevel(p)
	return p, first
}

func (m *Machine) finishFetch(from ID) {
	if m.fetch.server == nil || m.fetch.server.id != from {
		return
	}
	asked := 0
	luck := m.jitter(time.Second, 50) // one for all, so that records that were missed together fit into one request
	for _, p := range m.fetch.missing {
		w := &p.missingRecord
		if !w.inFlight {
			continue
		}
		asked++
		w.inFlight = false
		wait := FetchAgain
		if m.fetch.receivedCount == 0 {
			w.failedFetches++
			wait = fetchRetryDelay(w.failedFetches)
		}
		w.retryAt = m.now + m.lagDelay + time.Duration(float64(wait)*luck.Seconds())
	}
	m.fetch.preferredServer = nil
	switch {
	case m.fetch.receivedCount == 0:
		m.stats.FetchesFailed++
	case m.fetch.receivedCount >= asked:
		m.fetch.preferredServer = m.fetch.server
	}
	m.fetch.server = nil
	m.scheduleFetch(FetchGap)
}

func fetchRetryDelay(tries int) time.Duration {
	return min(FetchRetry<<min(max(tries-fetchTriesBeforeBackoff, 0), 10), maxFetchRetryDelay)
}

// scheduleFetch sets the time of the next fetch: that of the first want, but not before gap.
func (m *Machine) scheduleFetch(gap time.Duration) {
	m.fetch.fetchAt = Never
	for _, p := range m.fetch.missing {
		m.fetch.fetchAt = min(m.fetch.fetchAt, max(p.missingRecord.retryAt, m.now+gap))
	}
}

// cacheRecord caches p's encoded record, or drops it if nil.
func (m *Machine) cacheRecord(p *peer, encoded []byte) {
	m.fetch.cachedBytes += len(encoded) - len(p.encodedRecord)
	p.encodedRecord = encoded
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
		encoded = append(encoded, m.self.encodedRecord)
	}
	for _, p := range m.roster.present {
		if p.encodedRecord != nil && asked[p.tag.Hash] {
			encoded = append(encoded, p.encodedRecord)
		}
	}
	return encoded
}
