package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"sync"
	"time"
)

// These are the message types of memberlist's protocol, as defined in its net.go.
const (
	typePing         = 0
	typeIndirectPing = 1
	typeAck          = 2
	typeSuspect      = 3
	typeAlive        = 4
	typeDead         = 5
	typePushPull     = 6
	typeCompound     = 7
	typeUser         = 8
	typeNack         = 11
	typeCRC          = 12
	typeError        = 13
)

// These are the Serf message types that filch uses, as defined in Serf's messages.go: the intents to leave and to join,
// and the state in a push/pull exchange. User events and queries are refused, because Serf's internal queries would let
// any member install gossip keys.
const (
	serfLeave    = 0
	serfJoin     = 1
	serfPushPull = 2
)

// MaxMembers is the most members that one exchange of state may list, including those that have failed or left. filch
// is designed for 10,000.
const MaxMembers = 32768

// A Passing describes a message about a member's state that passes through the transport, in either direction.
type Passing struct {
	Kind        PassingKind
	Node        string // the name of the member that the message is about
	From        string // the member that reports a suspicion or death; otherwise empty
	Incarnation uint32 // the version of Node's state in memberlist, which Node raises to refute a claim
	Meta        string // Node's encoded Serf tags; set only when whole member lists are exchanged
	Itself      bool   // Node itself sent the message, on an authenticated stream
	Spread      bool   // the message says that Node is alive, and this node does not gossip it further
}

// PassingKind says what a message about a member's state (a Passing) claims.
type PassingKind byte

// These are the claims that a message can make about the member Passing.Node.
const (
	Suspected PassingKind = iota + 1 // the member Passing.From got no answer from Passing.Node
	Alive                            // the member Passing.Node announces that it is alive
	Dead                             // Passing.From declared Passing.Node dead; if they are equal, the node has left
	Left                             // a peer's member list says that Passing.Node has left
	Intent                           // some member is about to join or to leave; Passing.Node is empty
)

// messageInfo collects the contents of a packet or frame that the rest of the transport needs. The check functions fill
// it in.
type messageInfo struct {
	stateMessages   []Passing
	sender          string   // the sender's name, if the message has one, as pings do
	pings           []uint32 // the sequence numbers of the pings in the message
	indirectPings   []uint32 // sequence numbers of requests to ping a third member
	indirectTargets []string // the names of the members that the message asks the receiver to ping
	acks            []uint32 // sequence numbers of answers to pings
}

var errTrailingBytes = errors.New("there are extra bytes after the end of a message")

// checkPacket checks a packet before memberlist decodes it.
func checkPacket(b []byte, s *messageInfo) error {
	if len(b) > 5 && b[0] == typeCRC {
		if crc32.ChecksumIEEE(b[5:]) != binary.BigEndian.Uint32(b[1:5]) {
			return errors.New("wrong checksum")
		}
		b = b[5:]
	}
	if len(b) > 0 && b[0] == typeCompound {
		return checkCompound(b[1:], s)
	}
	return checkMessage(b, s)
}

// checkCompound checks a packet that bundles several messages. It consists of a count, the lengths, and the messages.
// Compound messages must not be nested.
func checkCompound(b []byte, s *messageInfo) error {
	if len(b) < 1 || len(b) < 1+2*int(b[0]) {
		return errors.New("truncated compound message")
	}
	n := int(b[0])
	lengths, b := b[1:1+2*n], b[1+2*n:]
	for i := range n {
		length := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if length > len(b) {
			return errors.New("truncated compound message")
		}
		if err := checkMessage(b[:length], s); err != nil {
			return err
		}
		b = b[length:]
	}
	if len(b) != 0 {
		return errTrailingBytes
	}
	return nil
}

// checkMessage checks one message, which must be a type byte and a msgpack map with nothing after it.
func checkMessage(b []byte, s *messageInfo) error {
	if len(b) == 0 {
		return errors.New("an empty message")
	}
	c := msgpackReader{b[1:]}
	var err error
	switch b[0] {
	case typePing, typeIndirectPing:
		err = c.forEachField(func(key string, t msgpackToken) (bool, error) {
			switch {
			case key == "SourceNode":
				s.sender = string(t.text)
			case key == "SeqNo" && b[0] == typePing:
				s.pings = append(s.pings, uint32(t.num))
			case key == "SeqNo":
				s.indirectPings = append(s.indirectPings, uint32(t.num))
			case key == "Node" && b[0] == typeIndirectPing:
				s.indirectTargets = append(s.indirectTargets, string(t.text))
			}
			return false, nil
		})
	case typeAck:
		err = c.forEachField(func(key string, t msgpackToken) (bool, error) {
			if key == "SeqNo" {
				s.acks = append(s.acks, uint32(t.num))
			}
			return false, nil
		})
	case typeNack, typeError:
		err = c.forEachField(skipField)
	case typeSuspect, typeAlive, typeDead:
		err = checkStateMessage(&c, b[0], s)
	case typeUser:
		err = checkSerfMessage(&c)
		s.stateMessages = append(s.stateMessages, Passing{Kind: Intent})
	default:
		return fmt.Errorf("unexpected message type %d", b[0])
	}
	if err == nil && len(c.b) != 0 {
		err = errTrailingBytes
	}
	if err != nil {
		return fmt.Errorf("a gossip message of type %d is invalid: %w", b[0], err)
	}
	return nil
}

func skipField(string, msgpackToken) (bool, error) { return false, nil }

func checkStateMessage(c *msgpackReader, typ byte, s *messageInfo) error {
	p := Passing{Kind: [...]PassingKind{typeSuspect: Suspected, typeAlive: Alive, typeDead: Dead}[typ]}
	err := c.forEachField(func(key string, t msgpackToken) (bool, error) {
		switch key {
		case "Node", "From":
			if t.text == nil || len(t.text) > maxMemberNameLen {
				return false, errMsgpack
			}
			if key == "Node" {
				p.Node = string(t.text)
			} else {
				p.From = string(t.text)
			}
		case "Incarnation":
			if t.num > math.MaxUint32 {
				return false, errMsgpack
			}
			p.Incarnation = uint32(t.num)
		}
		return false, nil
	})
	if err == nil && p.Kind != Alive && p.Incarnation > maxSuspectIncarnation {
		err = errSuspectIncarnation
	}
	s.stateMessages = append(s.stateMessages, p)
	return err
}

// maxSuspectIncarnation limits the incarnation in reports that a member is suspect or dead. The member refutes such a
// report with the next higher incarnation. At the end of the 32-bit range that would wrap to zero, and the refutation
// would be ignored. Announcements must be accepted with any incarnation, though, so a member can still block another by
// repeating its announcement with the highest incarnation.
const maxSuspectIncarnation = math.MaxUint32 - 1<<16

var errSuspectIncarnation = errors.New("a peer sent an invalid report of a node failure: the report's incarnation number is too large")

// checkFrame checks the decrypted message of a stream before memberlist decodes it.
func checkFrame(b []byte, s *messageInfo) error {
	if len(b) > 0 && b[0] == typePushPull {
		return checkPushPull(&msgpackReader{b[1:]}, s)
	}
	if len(b) > 0 && b[0] != typePing && b[0] != typeAck && b[0] != typeError {
		return fmt.Errorf("unexpected message type %d on a stream", b[0])
	}
	return checkMessage(b, s)
}

// checkPushPull checks an exchange of the whole state. Its header declares the number of member entries that follow,
// and the length of Serf's section after them.
func checkPushPull(c *msgpackReader, s *messageInfo) error {
	var members, user uint64
	err := c.forEachField(func(key string, t msgpackToken) (bool, error) {
		switch key {
		case "Nodes":
			members = t.num
		case "UserStateLen":
			user = t.num
		}
		return false, nil
	})
	if err != nil {
		return fmt.Errorf("the header of a peer's member list is invalid: %w", err)
	}
	if members > MaxMembers {
		return fmt.Errorf("a peer's member list has %d nodes, and the limit is %d", members, MaxMembers)
	}
	for range members {
		if err := checkMemberEntry(c, s); err != nil {
			return fmt.Errorf("an entry in a peer's member list is invalid: %w", err)
		}
	}
	if uint64(len(c.b)) != user {
		return errTrailingBytes
	}
	if user == 0 {
		return nil
	}
	if err := checkSerfState(c); err != nil {
		return fmt.Errorf("the Serf section of a peer's member list is invalid: %w", err)
	}
	return nil
}

// checkMemberEntry checks one member's entry in an exchange of state. memberlist treats "dead" in such an entry as a
// suspicion.
func checkMemberEntry(c *msgpackReader, s *messageInfo) error {
	var p Passing
	state := uint64(memberLeft)
	err := c.forEachField(func(key string, t msgpackToken) (bool, error) {
		switch key {
		case "Name":
			if t.text == nil || len(t.text) > maxMemberNameLen {
				return false, errMsgpack
			}
			p.Node = string(t.text)
		case "Incarnation":
			if t.num > math.MaxUint32 {
				return false, errMsgpack
			}
			p.Incarnation = uint32(t.num)
		case "Meta":
			p.Meta = string(t.text)
		case "State":
			state = t.num
		}
		return false, nil
	})
	if err == nil && state != memberAlive && p.Incarnation > maxSuspectIncarnation {
		err = errSuspectIncarnation
	}
	switch state {
	case memberAlive:
		p.Kind = Alive
	case memberLeft:
		p.Kind = Left
	case memberSuspect, memberDead:
		p.Kind = Suspected
	default:
		return err
	}
	s.stateMessages = append(s.stateMessages, p)
	return err
}

// These are memberlist's member states, as defined in its state.go.
const (
	memberAlive   = 0
	memberSuspect = 1
	memberDead    = 2
	memberLeft    = 3
)

// refusalLogInterval is the minimum time between two log lines about gossip messages that were refused for the same
// reason. Any machine can send garbage, and must not be able to fill the log.
const refusalLogInterval = time.Minute

// A refusalLog counts and logs refused packets and streams, by reason. The reasons are constants of this package, so
// there are few. It is safe for concurrent use.
type refusalLog struct {
	log *slog.Logger

	mu       sync.Mutex
	byReason map[string]*refusalStats
}

type refusalStats struct {
	count          uint64
	countAtLastLog uint64    // how many refusals had been counted at the last log line
	loggedAt       time.Time // when a refusal for this reason was last logged
}

// record counts a refused gossip message, and logs it unless the same reason was logged recently. err may be nil.
func (r *refusalLog) record(reason, from string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byReason == nil {
		r.byReason = make(map[string]*refusalStats)
	}
	x := r.byReason[reason]
	if x == nil {
		x = &refusalStats{}
		r.byReason[reason] = x
	}
	x.count++
	now := time.Now()
	if !x.loggedAt.IsZero() && now.Sub(x.loggedAt) < refusalLogInterval {
		return
	}
	args := []any{"reason", reason, "from", from, "times", x.count - x.countAtLastLog}
	if err != nil {
		args = append(args, "error", err)
	}
	x.loggedAt, x.countAtLastLog = now, x.count
	r.log.Warn("refused a gossip message (a cluster membership update) and discarded it", args...)
}

func (r *refusalLog) counts() map[string]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := make(map[string]uint64, len(r.byReason))
	for reason, x := range r.byReason {
		c[reason] = x.count
	}
	return c
}
