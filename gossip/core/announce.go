package core

import (
	"fmt"
	"reflect"
	"time"
)

// AnnounceGap is the least time between two announcements of this node's record.
// Each costs every member a tag by broadcast (≈ 2 KB) and a fetch; addresses that
// flap must not become a load on the cluster.
const AnnounceGap = 5 * time.Second

// selfState is this node's own place in the membership: its record as announced, and as
// it should become.
type selfState struct {
	id              ID
	shortID         shortID
	record          Record // as announced
	encodedRecord   []byte // of record
	tag             Tag    // of encoded
	pendingRecord   *Record
	lastAnnounced   time.Duration // of the last announcement
	announceAt      time.Duration // of the next, or Never
	lostIncarnation uint64        // incarnation that RaiseIncarnation named last
}

func (o *selfState) init(r Record, incarnation uint64, now time.Duration) error {
	o.id, o.shortID, o.announceAt, o.lastAnnounced = r.ID, shortIDOf(r.ID), Never, now-AnnounceGap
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

// CheckOwn returns what is wrong with r as this node's next record. A driver calls it
// before it sends RecordChanged, which ignores a record that is beyond a limit.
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
	if reflect.DeepEqual(r, m.self.record) {
		m.self.pendingRecord, m.self.announceAt = nil, Never // changed and changed back
		return
	}
	m.self.pendingRecord = &r
	m.self.announceAt = m.self.lastAnnounced + AnnounceGap
}

func (m *Machine) announceIfDue() {
	if m.now < m.self.announceAt {
		return
	}
	r, at := *m.self.pendingRecord, m.self.tag
	m.self.pendingRecord, m.self.announceAt = nil, Never
	m.announce(r, at.Incarnation, at.Sequence+1)
}

// announce replaces this node's record. The record was checked before, so it encodes.
func (m *Machine) announce(r Record, incarnation, sequence uint64) {
	before := m.self.tag
	if err := m.self.setRecord(r, incarnation, sequence); err != nil {
		return
	}
	m.self.lastAnnounced = m.now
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

// checkOwnTag compares a tag of this node that members have with its own. Its
// older tags circulate for a while after each announcement and are ignored.
func (m *Machine) checkOwnTag(t Tag) {
	if Follow(t, m.self.tag) == nil || t.Incarnation <= m.self.lostIncarnation {
		return
	}
	m.self.lostIncarnation = t.Incarnation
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
