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

	gaugeHeaderLen = 8 + 2 + 4 + 2 + 1
	gaugesLen      = 1 + 1 + 2 + 1 // at most, without any gauge: the counts of uses and marks, have, and the count of gauges

	answerEvery = 2 * time.Second // the bucket of answers to members that lack gauges gains one in this time
	answerBurst = 4
)

// A Gauge is what a member announced last. Data is shared and must not be changed.
type Gauge struct {
	Data []byte        // nil: none has arrived
	At   time.Duration // when the member announced it, by this node's clock
}

// GaugeChanged replaces this node's gauge. One that is empty or longer than MaxGaugeLen is ignored.
type GaugeChanged struct{ Data []byte }

func (GaugeChanged) event() {}

// A heldGauge is the latest one of a member, or this node's own.
type heldGauge struct {
	Gauge
	incarnation uint16 // as in an Entry
	sequence    uint32
	told        int // how often this node has passed it on
}

// A gaugeLine is a gauge in a datagram.
type gaugeLine struct {
	member      handle
	incarnation uint16
	sequence    uint32
	age         time.Duration // in whole seconds
	data        []byte
}

// gauges is the part of a datagram that follows the marks.
type gauges struct {
	have  uint16 // of present members, at the sender; 0: the datagram has no such part
	lines []gaugeLine
}

func (m *Machine) gaugeChanged(data []byte) {
	if len(data) > 0 && len(data) <= MaxGaugeLen {
		m.news.gauge = heldGauge{Gauge: Gauge{data, m.now}, sequence: m.news.gauge.sequence + 1}
	}
}

// hasGauge reports whether there is a gauge of the member's present incarnation.
func (p *peer) hasGauge() bool {
	return p.gauge.Data != nil && p.gauge.incarnation == uint16(p.tag.Incarnation)
}

// gaugesHeld counts this node's gauge and those of present members; 0 while it has none of its own.
func (m *Machine) gaugesHeld() uint16 {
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
	member handle
	*heldGauge
}

// gaugesFor returns what is due to a peer, the most urgent first: the gauges that are still passed on, or all.
func (m *Machine) gaugesFor(to *peer, all bool) (due []pendingGauge) {
	if m.news.gauge.Data == nil || !to.readsGauges {
		return nil
	}
	present := m.roster.present
	// If each node passes a gauge on k times, it misses one node in e^k. This is about ln N + 2.
	times := 2 + (bits.Len(uint(len(present)))*7+9)/10
	if own := &m.news.gauge; all || own.told < times {
		if own.incarnation != uint16(m.self.tag.Incarnation) {
			own.incarnation, own.told = uint16(m.self.tag.Incarnation), 0
		}
		due = append(due, pendingGauge{m.self.handle, own})
	}
	for k, first := 0, m.rand.IntN(len(present)); k < len(present); k++ {
		if p := present[(first+k)%len(present)]; p != to && p.hasGauge() && (all || p.gauge.told < times) {
			due = append(due, pendingGauge{p.handle, &p.gauge})
		}
	}
	if !all {
		slices.SortStableFunc(due, func(a, b pendingGauge) int { return a.told - b.told })
	}
	return due
}

// sizeOf returns how many bytes gauges take in a datagram.
func sizeOf(due []pendingGauge) (size int) {
	for _, g := range due {
		size += gaugeHeaderLen + len(g.Data)
	}
	return size
}

// takeGauges returns the lines of those gauges that fit into room bytes, and counts them as passed on.
func (m *Machine) takeGauges(due []pendingGauge, room int) (lines []gaugeLine) {
	for _, g := range due {
		if size := gaugeHeaderLen + len(g.Data); size <= room {
			room -= size
			g.told++
			lines = append(lines, gaugeLine{g.member, g.incarnation, g.sequence, m.now - g.At, g.Data})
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
	due, room := m.gaugesFor(to, false), MaxDatagramLen-size-gaugesLen
	if room >= 0 {
		d.gauges.have = m.gaugesHeld()
	}
	if sizeOf(due) > room {
		return due
	}
	d.gauges.lines = m.takeGauges(due, room)
	return nil
}

// sparesGauges reports whether gauges must do without datagrams of their own for now. That is so in a large cluster while
// this node lags or members keep joining. They catch up afterwards.
func (m *Machine) sparesGauges() bool {
	const large = 16
	return len(m.roster.present) > large && (m.patience > 0 || m.reconcile.changing(m.now))
}

// tellGauges sends a datagram with this node's entry and as many of some gauges as fit.
func (m *Machine) tellGauges(to *peer, due []pendingGauge) {
	m.news.sequence++
	d := datagram{digest: m.Digest(), entries: []Entry{m.ownEntry()}}
	d.gauges = gauges{m.gaugesHeld(), m.takeGauges(due, MaxDatagramLen-newsHeaderLen-entryLen-gaugesLen)}
	if len(d.gauges.lines) < len(due) && due[len(due)-1].told == 0 {
		m.stir() // they arrive faster than they leave
	}
	m.send(to, d.encode())
}

// heardGauges stores the gauges that are later than those of their members, and answers a sender that lacks some.
func (m *Machine) heardGauges(from *peer, g gauges) {
	if g.have == 0 {
		return
	}
	from.readsGauges = true
	for _, l := range g.lines {
		p := m.roster.byHandle[l.member]
		if p == nil || !p.state.Present() || l.incarnation != uint16(p.tag.Incarnation) {
			continue
		}
		switch {
		case !p.hasGauge():
			m.stir() // more may be lacking
		case newer(l.sequence, p.gauge.sequence):
		case p == from && l.sequence != p.gauge.sequence: // the stored number was forged
		default:
			continue
		}
		p.gauge, p.readsGauges = heldGauge{Gauge: Gauge{slices.Clone(l.data), m.now - l.age}, incarnation: l.incarnation, sequence: l.sequence}, true
	}
	if !m.sparesGauges() && g.have < m.gaugesHeld() && m.news.answers.take(m.now, answerEvery, answerBurst) {
		m.tellGauges(from, m.gaugesFor(from, true))
	}
}

func appendGauges(b []byte, g gauges) []byte {
	if g.have == 0 {
		return b
	}
	b = append(binary.BigEndian.AppendUint16(b, g.have), byte(len(g.lines)))
	for _, l := range g.lines {
		b = binary.BigEndian.AppendUint64(b, uint64(l.member))
		b = binary.BigEndian.AppendUint16(b, l.incarnation)
		b = binary.BigEndian.AppendUint32(b, l.sequence)
		b = binary.BigEndian.AppendUint16(b, uint16(min(l.age.Round(time.Second)/time.Second, math.MaxUint16)))
		b = append(append(b, byte(len(l.data))), l.data...)
	}
	return b
}

// decodeGauges reads what follows the marks of a datagram. The lines alias b. Later releases may append more.
func decodeGauges(b []byte) (g gauges, err error) {
	if len(b) < 3 || binary.BigEndian.Uint16(b) == 0 {
		return g, nil
	}
	g.have = binary.BigEndian.Uint16(b)
	for n, b := int(b[2]), b[3:]; n > 0; n-- {
		if len(b) < gaugeHeaderLen || b[gaugeHeaderLen-1] == 0 || len(b) < gaugeHeaderLen+int(b[gaugeHeaderLen-1]) {
			return gauges{}, fmt.Errorf("%w: the packet is truncated or damaged: it should contain %d more measurements in its last %d bytes", ErrNews, n, len(b))
		}
		end := gaugeHeaderLen + int(b[gaugeHeaderLen-1])
		g.lines = append(g.lines, gaugeLine{
			member: handle(binary.BigEndian.Uint64(b)), incarnation: binary.BigEndian.Uint16(b[8:]), sequence: binary.BigEndian.Uint32(b[10:]),
			age: time.Duration(binary.BigEndian.Uint16(b[14:])) * time.Second, data: b[gaugeHeaderLen:end],
		})
		b = b[end:]
	}
	return g, nil
}
