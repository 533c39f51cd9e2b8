package core

import (
	"fmt"
	"reflect"
	"time"
)

// AnnounceGap is the minimum time between two announcements of this node's Record, its description of itself. Each
// announcement costs every member the broadcast of the record's signed hash (about 2 KB of traffic) and a record fetch,
// so addresses that flap must not become a load on the cluster.
const AnnounceGap = 5 * time.Second

// selfState holds this node's own record as last announced, and any change that is waiting to be announced.
type selfState struct {
	id              ID
	shortID         shortID
	record          Record // this node's description of itself, as last announced
	encodedRecord   []byte // the encoding of record
	tag             Tag    // the hash and version of encodedRecord, which Serf broadcasts
	pendingRecord   *Record
	lastAnnouncedAt time.Duration // when this node last announced its record
	announceAt      time.Duration // when pendingRecord will be announced, or Never
	// forgottenIncarnation is the highest incarnation (start number) that other members remember for this node but the node
	// itself does not. The driver has already been asked to raise the incarnation above it.
	forgottenIncarnation uint64
}

func (o *selfState) init(r Record, incarnation uint64, now time.Duration) error {
	o.id, o.shortID, o.announceAt, o.lastAnnouncedAt = r.ID, shortIDOf(r.ID), Never, now-AnnounceGap
	return o.setRecord(r.Clone(), incarnation, 1)
}

func (o *selfState) setRecord(r Record, incarnation, sequence uint64) error {
	r.ID, r.Incarnation, r.Sequence = o.id, incarnation, sequence
	encoded, err := r.Encode()
	if err != nil {
		return err
	}
	o.record, o.encodedRecord = r, encoded
	o.tag = Tag{Incarnation: incarnation, Sequence: sequence, Hash: HashOf(encoded)}
	return nil
}

// CheckOwn returns an error if r cannot be this node's next record. The driver calls it before it sends RecordChanged,
// because that event silently ignores an invalid record.
func (m *Machine) CheckOwn(r Record) error {
	if r.ID != "" && r.ID != m.self.id {
		return fmt.Errorf("core: the record that describes this node must have this node's ID, not another node's")
	}
	r.ID = m.self.id
	_, err := r.Encode()
	return err
}

func (m *Machine) handleRecordChanged(r Record) {
	if m.CheckOwn(r) != nil {
		return
	}
	r = r.Clone()
	r.ID, r.Incarnation, r.Sequence = m.self.id, m.self.record.Incarnation, m.self.record.Sequence
	r.Contact = m.Contact()
	if reflect.DeepEqual(r, m.self.record) {
		m.self.pendingRecord, m.self.announceAt = nil, Never // the record is back to its announced value
		return
	}
	m.self.pendingRecord = &r
	m.self.announceAt = m.self.lastAnnouncedAt + AnnounceGap
}

func (m *Machine) announceIfDue() {
	if m.now < m.self.announceAt {
		return
	}
	r, at := *m.self.pendingRecord, m.self.tag
	m.self.pendingRecord, m.self.announceAt = nil, Never
	m.announce(r, at.Incarnation, at.Sequence+1)
}

// announce replaces this node's record and tells the other members. The record has been validated, so encoding it does
// not fail.
func (m *Machine) announce(r Record, incarnation, sequence uint64) {
	before := m.self.tag
	if err := m.self.setRecord(r, incarnation, sequence); err != nil {
		return
	}
	m.self.lastAnnouncedAt = m.now
	m.digest.toggle(m.self.id, before)
	m.digest.toggle(m.self.id, m.self.tag)
	m.stats.Announcements++
	m.emit(Announce{Tag: m.self.tag, Encoded: m.self.encodedRecord})
	for _, p := range m.roster.present {
		m.updateLevel(p)
		m.queueIntroduction(p, recordOnly)
	}
	m.speedUpNews()
}

// checkOwnTag compares the tag (signed record version) that other members have for this node with the node's current
// tag. If theirs is newer, it asks the driver for a higher incarnation (start number). Older tags circulate for a while
// after each announcement and are ignored.
func (m *Machine) checkOwnTag(t Tag) {
	if Follow(t, m.self.tag) == nil || t.Incarnation <= m.self.forgottenIncarnation {
		return
	}
	m.self.forgottenIncarnation = t.Incarnation
	m.emit(RaiseIncarnation{Above: t.Incarnation})
}

func (m *Machine) handleIncarnationRaised(incarnation uint64) {
	if incarnation <= m.self.tag.Incarnation {
		return
	}
	r := m.self.record
	if m.self.pendingRecord != nil {
		r = *m.self.pendingRecord
	}
	m.self.pendingRecord, m.self.announceAt = nil, Never
	m.news.sequence = 0
	m.announce(r, incarnation, 1)
}
