package main

import (
	"fmt"
	"slices"
)

type linkID uint8

const (
	upper linkID = iota
	lower
	direct
	linkCount
	homeCores = linkCount // takes the place of a link in the hold of a task that runs on the home node
)

func (id linkID) grantor() nodeID { return [...]nodeID{home, middle, home}[id] }
func (id linkID) holder() nodeID  { return [...]nodeID{middle, leaf, leaf}[id] }

// A link connects a grantor with a holder. Messages go up to the grantor, and down to the holder.
type link struct {
	grantor  grantorEnd
	holder   holderEnd
	slots    [maxTasks]slot // these belong to the holder
	up, down channel
	isCut    bool
}

type grantorEnd struct {
	grantMark       // the epoch, and the last grant that was sent in it
	isOpen          bool
	peerIncarnation uint8
}

type holderEnd struct {
	grantMark       // the epoch, and the last grant that was applied in it
	stream          streamState
	peerIncarnation uint8
	session         uint8 // how often the holder has given up on the grantor
	awaitsAck       bool

	hasLease          bool
	hasMissedDeadline bool // the deadline has passed while the holder was frozen
	isLeaseSpent      bool // too little of the lease is left to pass any on
}

type streamState uint8

const (
	closed streamState = iota
	helloSent
	open
)

type messageKind uint8

const (
	// These messages go up.
	msgHello messageKind = iota
	msgHeartbeat
	msgOutcome
	msgEnd // an attempt has ended without an outcome
	msgAskStart

	// These messages go down.
	msgGrant
	msgAck
	msgDrop
	msgGone // the middle does not know the task, so the leaf should ask the home node
	msgRecorded
	msgPermitStart
	msgRecall
	msgEpochClosed
)

type endKind uint8

const (
	endReturned endKind = iota
	endDropped
	endKilled
	endLost
)

type message struct {
	kind      messageKind
	grantMark // only grants and heartbeats have a number
	task      uint8
	attempt   attempt
	claims    [maxTasks]claim // of a hello or a heartbeat, or the tasks of a grant

	incarnation uint8   // of a hello
	end         endKind // of an end
	isRefusal   bool    // of an end
	isSuccess   bool    // of an outcome
	isSuspect   bool    // of a grant
	isSuspended bool    // the sender of a hello or a heartbeat has no lease for its commands
	extends     bool    // an ack extends the lease
}

func about(kind messageKind, task int, a attempt) message {
	return message{kind: kind, task: uint8(task), attempt: a}
}

func endOf(task int, a attempt, kind endKind) message {
	return message{kind: msgEnd, task: uint8(task), attempt: a, end: kind}
}

func (m message) String() string {
	names := [...]string{"hello", "heartbeat", "outcome", "end", "ask-start", "grant", "ack", "drop", "gone", "recorded",
		"permit-start", "recall", "epoch-closed"}
	text := fmt.Sprintf("%s of epoch %d", names[m.kind], m.epoch)
	if m.attempt != 0 {
		text += fmt.Sprintf(", task %d, attempt %v", m.task, m.attempt)
	}
	for i, c := range m.claims {
		if c.phase != absent {
			text += fmt.Sprintf(", task %d %v in attempt %v", i, c.phase, c.attempt)
		}
	}
	return text
}

// A channel holds the messages that are in flight in one direction.
type channel struct {
	length uint8
	buffer [12]message
}

func (c *channel) messages() []message { return c.buffer[:c.length] }

func (c *channel) has(match func(message) bool) bool { return slices.ContainsFunc(c.messages(), match) }

func (c *channel) take(k int) message {
	m := c.buffer[k]
	c.length = uint8(len(slices.Delete(c.messages(), k, k+1)))
	return m
}

func (w *world) push(c *channel, m message) {
	if int(c.length) == len(c.buffer) {
		w.isBlocked = true
		return
	}
	c.buffer[c.length] = m
	c.length++
}

// sendUp sends a message in the holder's epoch. The message is lost if there is no stream.
func (w *world) sendUp(id linkID, m message) {
	l := &w.link[id]
	if l.holder.stream != closed && w.isAlive(id.grantor()) {
		m.epoch = l.holder.epoch
		w.push(&l.up, m)
	}
}

// sendDown sends a message in the epoch that the grantor knows.
func (w *world) sendDown(id linkID, m message) {
	l := &w.link[id]
	m.epoch = l.grantor.epoch
	isSent := l.grantor.isOpen || m.kind == msgEpochClosed
	isRead := l.holder.reads(m) || !w.follows(ruleOldEpoch)
	if isSent && isRead && w.isAlive(id.holder()) {
		w.push(&l.down, m)
	}
}

func (h *holderEnd) reads(m message) bool { return h.stream != closed && m.epoch == h.epoch }

// grantorReceives handles a message at the home node or at the middle.
func (w *world) grantorReceives(id linkID, m message) {
	l, hasRestarted := &w.link[id], false
	if m.kind == msgHello {
		hasRestarted = l.grantor.peerIncarnation != 0 && l.grantor.peerIncarnation != m.incarnation
		l.grantor = grantorEnd{grantMark: grantMark{epoch: m.epoch}, isOpen: true, peerIncarnation: m.incarnation}
		l.up.length = uint8(len(slices.DeleteFunc(l.up.messages(), func(old message) bool { return old.epoch < m.epoch })))
	}
	if !l.grantor.isOpen {
		w.sendDown(id, message{kind: msgEpochClosed})
		return
	}
	hasClaims := m.kind == msgHello || m.kind == msgHeartbeat
	ack := message{kind: msgAck, extends: id != lower || !w.follows(ruleNest) || w.canMiddleLease()}
	if hasClaims && !w.follows(ruleAckLast) {
		w.sendDown(id, ack)
	}
	if id == lower {
		w.middleReceives(m, hasRestarted)
	} else {
		w.homeReceives(id, m, hasRestarted)
	}
	if hasClaims && w.follows(ruleAckLast) {
		w.sendDown(id, ack)
	}
}

// isGrantInFlight reports whether the holder had not applied a grant when it sent the claims in m.
func (w *world) isGrantInFlight(grant grantMark, m message) bool {
	return w.follows(ruleApplied) && m.kind == msgHeartbeat && grant.epoch == m.epoch && grant.number > m.number
}
