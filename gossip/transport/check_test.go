package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
)

// field encodes one entry of a map as go-msgpack does: a text, a number, or as it is.
func field(name string, value any) []byte {
	b := append([]byte{0xa0 | byte(len(name))}, name...)
	switch v := value.(type) {
	case string:
		b = append(b, 0xda, byte(len(v)>>8), byte(len(v)))
		return append(b, v...)
	case uint:
		b = append(b, 0xcf)
		return binary.BigEndian.AppendUint64(b, uint64(v))
	case []byte:
		return append(b, v...)
	}
	panic(fmt.Sprintf("%T", value))
}

// message is a type and a map of the fields.
func message(typ byte, fields ...[]byte) []byte {
	return append([]byte{typ, 0x80 | byte(len(fields))}, bytes.Join(fields, nil)...)
}

func compound(messages ...[]byte) []byte {
	b := []byte{typeCompound, byte(len(messages))}
	for _, m := range messages {
		b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
	}
	return append(b, bytes.Join(messages, nil)...)
}

func withCRC(b []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{typeCRC}, crc32.ChecksumIEEE(b)), b...)
}

// state is a push/pull of so many members, and Serf's part.
func state(members int, one, user []byte) []byte {
	b := message(typePushPull, field("Nodes", uint(members)), field("UserStateLen", uint(len(user))), field("Join", []byte{0xc3}))
	if one == nil {
		one = message(0, field("Name", "n"), field("State", uint(memberAlive)))[1:]
	}
	for range min(members, 10) {
		b = append(b, one...)
	}
	return append(b, user...)
}

func TestWhatMemberlistSendsPasses(t *testing.T) {
	alive := message(typeAlive, field("Incarnation", uint(7)), field("Node", "n"), field("Addr", "a"), field("Port", uint(1)), field("Meta", "m"), field("Vsn", []byte{0xa1, 1}))
	for name, b := range map[string][]byte{
		"ping":     message(typePing, field("SeqNo", uint(1)), field("Node", "n"), field("SourceNode", "s")),
		"ack":      message(typeAck, field("SeqNo", uint(1)), field("Payload", "p")),
		"nack":     message(typeNack, field("SeqNo", uint(1))),
		"alive":    alive,
		"compound": compound(alive, message(typeSuspect, field("Node", "n"), field("From", "f"), field("Incarnation", uint(3)))),
		"with CRC": withCRC(alive),
		"a leave":  append([]byte{typeUser}, message(serfLeave, field("LTime", uint(1)), field("Node", "n"), field("Prune", []byte{0xc2}))...),
	} {
		if err := checkPacket(b, &messageInfo{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	frame := state(3, nil, message(serfPushPull, field("Events", []byte{0x92, 0xc0, 0xc0}), field("LTime", uint(1))))
	if err := checkFrame(frame, &messageInfo{}); err != nil {
		t.Errorf("a state: %v", err)
	}
}

func TestWhatPassesIsSeen(t *testing.T) {
	var s messageInfo
	packet := compound(
		message(typeSuspect, field("Incarnation", uint(3)), field("Node", "a"), field("From", "b")),
		message(typeAlive, field("Incarnation", uint(4)), field("Node", "a")),
		message(typePing, field("SourceNode", "b")))
	if err := checkPacket(packet, &s); err != nil {
		t.Fatal(err)
	}
	want := []Passing{{Kind: Suspected, Node: "a", From: "b", Incarnation: 3}, {Kind: Alive, Node: "a", Incarnation: 4}}
	if len(s.stateMessages) != 2 || s.stateMessages[0] != want[0] || s.stateMessages[1] != want[1] || s.sender != "b" {
		t.Errorf("saw %+v from %q", s.stateMessages, s.sender)
	}
	s = messageInfo{}
	dead := message(0, field("Name", "d"), field("State", uint(memberDead)), field("Incarnation", uint(9)))[1:]
	if err := checkFrame(state(1, dead, nil), &s); err != nil {
		t.Fatal(err)
	}
	if len(s.stateMessages) != 1 || s.stateMessages[0] != (Passing{Kind: Suspected, Node: "d", Incarnation: 9}) {
		t.Errorf("saw %+v", s.stateMessages)
	}
}

func TestWhatNoMemberSendsIsRefused(t *testing.T) {
	ping := message(typePing, field("SeqNo", uint(1)))
	user := func(typ byte, fields ...[]byte) []byte {
		return append([]byte{typeUser}, message(typ, fields...)...)
	}
	crc := withCRC(ping)
	crc[2] ^= 1
	for name, b := range map[string][]byte{
		"nothing":                      {},
		"compressed":                   message(9, field("Algo", uint(0)), field("Buf", "x")),
		"encrypted within":             append([]byte{10}, make([]byte, 40)...),
		"a state in a packet":          state(1, nil, nil),
		"trailing bytes":               append(bytes.Clone(ping), 0),
		"a compound in a compound":     compound(compound(ping)),
		"a compound that is cut off":   compound(ping, ping)[:8],
		"a compound with a tail":       append(compound(ping), 1),
		"a wrong checksum":             crc,
		"a checksum within a checksum": withCRC(withCRC(ping)),
		"a user event":                 user(3, field("Name", "x")),
		"a query":                      user(4, field("Name", "_serf_install-key")),
		"a relay":                      user(10, field("x", "y")),
		"an intent to prune":           user(serfLeave, field("Node", "n"), field("Prune", []byte{0xc3})),
		"a suspicion beyond all":       message(typeSuspect, field("Incarnation", uint(math.MaxUint32)), field("Node", "n")),
		"a death beyond all":           message(typeDead, field("Incarnation", uint(math.MaxUint32)), field("Node", "n")),
		"an incarnation of 64 bits":    message(typeAlive, field("Incarnation", uint(1<<40)), field("Node", "n")),
		"a name of a kilobyte":         message(typeAlive, field("Node", string(make([]byte, 1000)))),
		"a list in place of a map":     {typePing, 0x91, 0x01},
		"many fields":                  message(typePing, field("a", []byte{0xde, 0, 0}))[:1],
	} {
		if checkPacket(b, &messageInfo{}) == nil {
			t.Errorf("%s passes", name)
		}
	}
	for name, b := range map[string][]byte{
		"more members than a cluster has": state(MaxMembers+1, nil, nil),
		"more members than there are":     state(11, nil, nil),
		"a negative number of members":    append(message(typePushPull, field("Nodes", []byte{0xff})), 0x80),
		"user events":                     state(1, nil, message(serfPushPull, field("Events", []byte{0x91, 0x80}))),
		"events as a map":                 state(1, nil, message(serfPushPull, field("Events", []byte{0x81, 0xc0, 0xc0}))),
		"another type of Serf's":          state(1, nil, message(serfLeave)),
		"a tail":                          append(state(1, nil, nil), 0),
		"a user message":                  message(typeUser, field("UserMsgLen", uint(1<<30))),
		"an alive":                        message(typeAlive, field("Node", "n")),
	} {
		if checkFrame(b, &messageInfo{}) == nil {
			t.Errorf("on a stream, %s passes", name)
		}
	}
}

// TestTimesOfSerf: a claim that a member leaves, in a message or in a state, is accepted only at
// times that the member can still refute; no clock may overflow.
func TestTimesOfSerf(t *testing.T) {
	at := func(time uint64) []byte { return binary.BigEndian.AppendUint64([]byte{0xcf}, time) }
	intent := func(typ byte, time uint64) error {
		return checkPacket(append([]byte{typeUser}, message(typ, field("LTime", at(time)), field("Node", "n"), field("Prune", []byte{0xc2}))...), &messageInfo{})
	}
	exchange := func(clock, status uint64, left bool) error {
		gone := []byte{0x90}
		if left {
			gone = []byte{0x91, 0xa1, 'n'}
		}
		status1 := append([]byte{0x81, 0xa1, 'n'}, at(status)...)
		return checkFrame(state(0, nil, message(serfPushPull, field("LTime", at(clock)), field("LeftMembers", gone), field("StatusLTimes", status1))), &messageInfo{})
	}
	for what, good := range map[string]error{
		"a leave":                    intent(serfLeave, MaxIntent),
		"its refutation":             intent(serfJoin, MaxIntent+1),
		"a state":                    exchange(7, 6, false),
		"a state with one that left": exchange(7, 6, true),
		"the last of those":          exchange(MaxIntent, MaxIntent-1, true),
		"a state after a refutation": exchange(MaxIntent+2, MaxIntent+1, false),
	} {
		if good != nil {
			t.Errorf("%s is refused: %v", what, good)
		}
	}
	for what, bad := range map[string]error{
		"a leave beyond refutation":            intent(serfLeave, MaxIntent+1),
		"a leave at the end":                   intent(serfLeave, 1<<64-1),
		"a join at the end":                    intent(serfJoin, 1<<64-1),
		"a clock at the end":                   exchange(1<<64-1, 6, false),
		"a time at the end":                    exchange(7, 1<<64-1, false),
		"one that left, beyond its refutation": exchange(7, MaxIntent, true),
	} {
		if bad == nil {
			t.Errorf("%s is let through", what)
		}
	}
}

// The check must refuse input that crashes decoders, at any place.
func TestMsgpackThatKillsDecodersIsRefused(t *testing.T) {
	deep := bytes.Repeat([]byte{0x91}, 1000)
	for name, b := range map[string][]byte{
		"an array of 2³¹ in five bytes": {0xdd, 0x7f, 0xff, 0xff, 0xff},
		"a map of 2³² in five bytes":    {0xdf, 0xff, 0xff, 0xff, 0xff},
		"a text of 4 GB":                {0xdb, 0xff, 0xff, 0xff, 0xff, 'x'},
		"bytes of 64 KB":                {0xc5, 0xff, 0xff, 'x'},
		"a thousand nested arrays":      append(deep, 0xc0),
		"an extension":                  {0xd4, 0x01, 0x00},
		"a type that does not exist":    {0xc1},
		"nothing":                       {},
		"an integer that is cut off":    {0xcf, 1, 2, 3},
	} {
		c := msgpackReader{b}
		_, err := c.next()
		if err == nil {
			c = msgpackReader{b}
			err = c.skip()
		}
		if err == nil {
			t.Errorf("%s passes", name)
		}
	}
}

func TestMsgpackNumbers(t *testing.T) {
	for _, tc := range []struct {
		b    []byte
		want uint64
	}{
		{[]byte{0x05}, 5}, {[]byte{0xcc, 200}, 200}, {[]byte{0xcd, 1, 0}, 256},
		{[]byte{0xd1, 0, 0xb5}, 181}, // Go's int, as go-msgpack writes it
		{[]byte{0xd0, 0xff}, anyNegativeMarker}, {[]byte{0xff}, anyNegativeMarker},
		{append([]byte{0xd3}, binary.BigEndian.AppendUint64(nil, 1<<40)...), 1 << 40},
		{[]byte{0xc3}, 1}, {[]byte{0xc2}, 0},
	} {
		c := msgpackReader{tc.b}
		tok, err := c.next()
		if err != nil || tok.num != tc.want || len(c.b) != 0 {
			t.Errorf("% x: %d, %v, %d bytes left; want %d", tc.b, tok.num, err, len(c.b), tc.want)
		}
	}
}

func FuzzCheckPacket(f *testing.F) {
	f.Add(message(typePing, field("SeqNo", uint(1)), field("Node", "n"), field("SourceNode", "s")))
	f.Add(message(typeAlive, field("Incarnation", uint(1)), field("Node", "n"), field("Meta", "m")))
	f.Add(compound(message(typeSuspect, field("Node", "n")), message(typeNack, field("SeqNo", uint(1)))))
	f.Fuzz(func(t *testing.T, b []byte) {
		var s messageInfo
		if checkPacket(b, &s) != nil {
			return
		}
		if len(s.stateMessages) > len(b) {
			t.Errorf("%d messages in %d bytes", len(s.stateMessages), len(b))
		}
	})
}

func FuzzCheckFrame(f *testing.F) {
	f.Add(state(1, nil, message(serfPushPull, field("LTime", uint(1)))))
	f.Add(message(typePing, field("SeqNo", uint(1))))
	f.Fuzz(func(t *testing.T, b []byte) {
		var s messageInfo
		if checkFrame(b, &s) == nil && len(s.stateMessages) > len(b) {
			t.Errorf("%d messages in %d bytes", len(s.stateMessages), len(b))
		}
	})
}

func TestSealBindsKeyPurposeAndReceiver(t *testing.T) {
	key, other := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	make := func(key []byte, purpose string) *Seal {
		s, err := NewSeal(key, purpose)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s, me := make(key, "a"), peer.ID("me")
	sealed := s.Seal(nil, me, []byte("hello"))
	if len(sealed) != 5+Overhead {
		t.Errorf("%d bytes, Overhead says %d", len(sealed), 5+Overhead)
	}
	if plain, err := s.Open(me, sealed); err != nil || string(plain) != "hello" {
		t.Fatalf("%q, %v", plain, err)
	}
	flipped := bytes.Clone(sealed)
	flipped[len(flipped)-1] ^= 1
	for name, err := range map[string]error{
		"another key":      second(make(other, "a").Open(me, sealed)),
		"another purpose":  second(make(key, "b").Open(me, sealed)),
		"another receiver": second(s.Open("you", sealed)),
		"a flipped bit":    second(s.Open(me, flipped)),
		"cut off":          second(s.Open(me, sealed[:len(sealed)-1])),
		"nearly nothing":   second(s.Open(me, sealed[:5])),
	} {
		if !errors.Is(err, ErrSeal) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func second(_ []byte, err error) error { return err }

func TestAddressFollowsFromThePeer(t *testing.T) {
	a, b := peer.ID("a"), peer.ID("b")
	if IP(a).Equal(IP(b)) || IP(a)[0] != 0xfd || len(IP(a)) != 16 {
		t.Errorf("%v, %v", IP(a), IP(b))
	}
	for _, name := range []string{"", "x", "node1", string(bytes.Repeat([]byte("1"), 500))} {
		if id, err := PeerOf(name); err == nil {
			t.Errorf("%.20q is taken for the peer %s", name, id)
		}
	}
}

// TestWhatIsDrawnIsWhatWasQueued checks that the queued messages in a packet stay whole, and that only announcements
// that have spread already are taken out.
func TestWhatIsDrawnIsWhatWasQueued(t *testing.T) {
	var a announcements
	for i := range maxMembersToRegossipAll + 1 {
		a.suppress([]Passing{{Kind: Alive, Node: string(rune('a' + i)), Incarnation: 1}})
	}
	about := func(kind byte, node string, incarnation uint) []byte {
		return message(kind, field("Node", node), field("Incarnation", incarnation))
	}
	ack := message(typeAck, field("SeqNo", uint(0)))
	spread, refutation, stranger, dead := about(typeAlive, "a", 1), about(typeAlive, "a", 2), about(typeAlive, "z", 1), about(typeDead, "a", 1)
	for _, test := range []struct {
		name       string
		sent, want []byte
	}{
		{"nothing queued", ack, compound()},
		{"only what has spread", compound(ack, spread), compound()},
		{"several messages", compound(ack, refutation, spread, stranger, dead), compound(refutation, stranger, dead)},
	} {
		if got := joinCompound(a.dropSuppressed(splitCompound(test.sent)[1:])); !bytes.Equal(got, test.want) {
			t.Errorf("%s: % x, want % x", test.name, got, test.want)
		}
	}
}
