package core

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"
)

// This file spreads a few bytes from each member to all: its gauge. The content is the caller's matter, and so is how often it changes. A gauge
// holds until the next one, so nothing is sent while none changes.
//
// A node passes a gauge that is new to it on to a few peers, those that it has passed on least often first. Each datagram also has the number of
// gauges that its sender has. A receiver with more answers with some of them, so that a new member catches up.

const (
	// MaxGaugeLen bounds a gauge, in bytes.
	MaxGaugeLen = math.MaxUint8

	gaugeHeaderLen       = 8 + 2 + 4 + 2 + 1
	gaugeSectionOverhead = 1 + 1 + 2 + 1 // at most, without any gauge: the counts of uses and marks, have, and the count of gauges

	gaugeReplyInterval = 2 * time.Second // the bucket of answers to members that lack gauges gains one in this time
	gaugeReplyBurst    = 4
)

// A Gauge is what a member announced last. Data is shared and must not be changed.
type Gauge struct {
	Data []byte        // nil: none has arrived
	At   time.Duration // when the member announced it, by this node's clock
}

// GaugeChanged replaces this node's gauge. One that is empty or longer than MaxGaugeLen is ignored.
type GaugeChanged struct{ Data []byte }

func (GaugeChanged) event() {}

// A storedGauge is the latest one of a member, or this node's own.
type storedGauge struct {
	Gauge
	incarnation uint16 // as in an Entry
	sequence    uint32
	timesSent   int // how often this node has passed it on
}

// A gaugeEntry is a gauge in a datagram.
type gaugeEntry struct {
	member      shortID
	incarnation uint16
	sequence    uint32
	age         time.Duration // in whole seconds
	data        []byte
}

// gaugeSection is the part of a datagram that follows the marks.
type gaugeSection struct {
	senderGaugeCount uint16 // of present members, at the sender; 0: the datagram has no such part
	entries          []gaugeEntry
}

func (m *Machine) setOwnGauge(data []byte) {
	if len(data) > 0 && len(data) <= MaxGaugeLen {
		m.news.gauge = storedGauge{Gauge: Gauge{data, m.now}, sequence: m.news.gauge.sequence + 1}
	}
}

// hasGauge reports whether there is a gauge of the member's present incarnation.
func (p *peer) hasGauge() bool {
	return p.gauge.Data != nil && p.gauge.incarnation == uint16(p.tag.Incarnation)
}

// countGauges counts this node's gauge and those of present members; 0 while it has none of its own.
func (m *Machine) countGauges() uint16 {
	if m.news.gauge.Data == nil {
		return 0
	}
	n := 1
	for _, p := range m.roster.present {
		if p.hasGauge() {
			n++
		}
	}
	return uint16(min(n, math.MaxUint16))
}

// A pendingGauge is one that may go into a datagram.
type pendingGauge struct {
	member shortID
	*storedGauge
}

// gaugesFor returns what is due to a peer, the most urgent first: the gauges that are still passed on, or all.
func (m *Machine) gaugesFor(to *peer, all bool) (due []pendingGauge) {
	if m.news.gauge.Data == nil || !to.supportsGauges {
		return nil
	}
	present := m.roster.present
	// If each node passes a gauge on k times, it misses one node in e^k. This is about ln N + 2.
	times := 2 + (bits.Len(uint(len(present)))*7+9)/10
	if own := &m.news.gauge; all || own.timesSent < times {
		if own.incarnation != uint16(m.self.tag.Incarnation) {
			own.incarnation, own.timesSent = uint16(m.self.tag.Incarnation), 0
		}
		due = append(due, pendingGauge{m.self.shortID, own})
	}
	for k, first := 0, m.rand.IntN(len(present)); k < len(present); k++ {
		if p := present[(first+k)%len(present)]; p != to && p.hasGauge() && (all || p.gauge.timesSent < times) {
			due = append(due, pendingGauge{p.shortID, &p.gauge})
		}
	}
	if !all {
		slices.SortStableFunc(due, func(a, b pendingGauge) int { return a.timesSent - b.timesSent })
	}
	return due
}

// gaugesSize returns how many bytes gauges take in a datagram.
func gaugesSize(due []pendingGauge) (size int) {
	for _, g := range due {
		size += gaugeHeaderLen + len(g.Data)
	}
	return size
}

// packGauges returns the lines of those gauges that fit into room bytes, and counts them as passed on.
func (m *Machine) packGauges(due []pendingGauge, room int) (lines []gaugeEntry) {
	for _, g := range due {
		if size := gaugeHeaderLen + len(g.Data); size <= room {
			room -= size
			g.timesSent++
			lines = append(lines, gaugeEntry{g.member, g.incarnation, g.sequence, m.now - g.At, g.Data})
		}
	}
	return lines
}

// addGauges completes a datagram of size bytes to a peer. It returns the gauges that need a datagram of their own. Members of the first release
// refuse both.
func (m *Machine) addGauges(d *datagram, size int, to *peer) (left []pendingGauge) {
	if to.record == nil || to.record.Stealing == (VersionRange{}) {
		return nil
	}
	due, room := m.gaugesFor(to, false), MaxDatagramLen-size-gaugeSectionOverhead
	if room >= 0 {
		d.gauges.senderGaugeCount = m.countGauges()
	}
	if gaugesSize(due) > room {
		return due
	}
	d.gauges.entries = m.packGauges(due, room)
	return nil
}

// shouldDeferGauges reports whether gauges must do without datagrams of their own for now. That is so in a large cluster while
// this node lags or members keep joining. They catch up afterwards.
func (m *Machine) shouldDeferGauges() bool {
	const large = 16
	return len(m.roster.present) > large && (m.lagDelay > 0 || m.sync.isChanging(m.now))
}

// sendGauges sends a datagram with this node's entry and as many of some gauges as fit.
func (m *Machine) sendGauges(to *peer, due []pendingGauge) {
	m.news.sequence++
	d := datagram{digest: m.Digest(), entries: []Entry{m.ownEntry()}}
	d.gauges = gaugeSection{m.countGauges(), m.packGauges(due, MaxDatagramLen-newsHeaderLen-entryLen-gaugeSectionOverhead)}
	if len(d.gauges.entries) < len(due) && due[len(due)-1].timesSent == 0 {
		m.speedUpNews() // they arrive faster than they leave
	}
	m.sendDatagram(to, d.encode())
}

// receiveGauges stores the gauges that are later than those of their members, and answers a sender that lacks some.
func (m *Machine) receiveGauges(from *peer, g gaugeSection) {
	if g.senderGaugeCount == 0 {
		return
	}
	from.supportsGauges = true
	for _, l := range g.entries {
		p := m.roster.byShortID[l.member]
		if p == nil || !p.state.Present() || l.incarnation != uint16(p.tag.Incarnation) {
			continue
		}
		switch {
		case !p.hasGauge():
			m.speedUpNews() // more may be lacking
		case isNewerSequence(l.sequence, p.gauge.sequence):
		case p == from && l.sequence != p.gauge.sequence: // the stored number was forged
		default:
			continue
		}
		p.gauge, p.supportsGauges = storedGauge{Gauge: Gauge{slices.Clone(l.data), m.now - l.age}, incarnation: l.incarnation, sequence: l.sequence}, true
	}
	if !m.shouldDeferGauges() && g.senderGaugeCount < m.countGauges() && m.news.gaugeReplyLimit.take(m.now, gaugeReplyInterval, gaugeReplyBurst) {
		m.sendGauges(from, m.gaugesFor(from, true))
	}
}

func appendGauges(b []byte, g gaugeSection) []byte {
	if g.senderGaugeCount == 0 {
		return b
	}
	b = append(binary.BigEndian.AppendUint16(b, g.senderGaugeCount), byte(len(g.entries)))
	for _, l := range g.entries {
		b = binary.BigEndian.AppendUint64(b, uint64(l.member))
		b = binary.BigEndian.AppendUint16(b, l.incarnation)
		b = binary.BigEndian.AppendUint32(b, l.sequence)
		b = binary.BigEndian.AppendUint16(b, uint16(min(l.age.Round(time.Second)/time.Second, math.MaxUint16)))
		b = append(append(b, byte(len(l.data))), l.data...)
	}
	return b
}

// decodeGauges reads what follows the marks of a datagram. The lines alias b. Later releases may append more.
func decodeGauges(b []byte) (g gaugeSection, err error) {
	if len(b) < 3 || binary.BigEndian.Uint16(b) == 0 {
		return g, nil
	}
	g.senderGaugeCount = binary.BigEndian.Uint16(b)
	for n, b := int(b[2]), b[3:]; n > 0; n-- {
		if len(b) < gaugeHeaderLen || b[gaugeHeaderLen-1] == 0 || len(b) < gaugeHeaderLen+int(b[gaugeHeaderLen-1]) {
			return gaugeSection{}, fmt.Errorf("%w: the packet is truncated or damaged: it should contain %d more measurements in its last %d bytes", ErrNews, n, len(b))
		}
		end := gaugeHeaderLen + int(b[gaugeHeaderLen-1])
		g.entries = append(g.entries, gaugeEntry{
			member: shortID(binary.BigEndian.Uint64(b)), incarnation: binary.BigEndian.Uint16(b[8:]), sequence: binary.BigEndian.Uint32(b[10:]),
			age: time.Duration(binary.BigEndian.Uint16(b[14:])) * time.Second, data: b[gaugeHeaderLen:end],
		})
		b = b[end:]
	}
	return g, nil
}
