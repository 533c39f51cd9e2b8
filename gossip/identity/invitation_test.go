package identity

import (
	"errors"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
)

func invitation(t testing.TB) Invitation {
	t.Helper()
	inv := Invitation{Secret: known(3)}
	for i := range 2 {
		inv.Peers = append(inv.Peers, peer.AddrInfo{ID: FromSeed(known(byte(i))).ID(), Addrs: []ma.Multiaddr{
			ma.StringCast("/ip4/192.168.1.7/udp/7447/quic-v1"), ma.StringCast("/ip6/fd00::1/tcp/7447"),
		}})
	}
	return inv
}

func TestJoinString(t *testing.T) {
	inv := invitation(t)
	text := inv.Encode()
	forms := map[string]string{
		"as it is":       text,
		"spaces around":  "  " + text + "\r\n",
		"lines broken":   text[:40] + "\n    " + text[40:90] + "\r\n" + text[90:],
		"in upper case":  strings.ToUpper(text),
		"broken at dash": text[:5] + " " + text[5:],
	}
	for name, form := range forms {
		got, err := ParseInvitation(form)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if !got.Secret.Equal(inv.Secret) || len(got.Peers) != 2 || got.Peers[1].ID != inv.Peers[1].ID || len(got.Peers[1].Addrs) != 2 || !got.Peers[1].Addrs[1].Equal(inv.Peers[1].Addrs[1]) {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// Every prefix of a join string is reported as cut short, and every other
// mistake with its own error; nothing of the text is in the message.
func TestJoinStringMistakes(t *testing.T) {
	text := invitation(t).Encode()
	for n := 1; n < len(text); n++ {
		if _, err := ParseInvitation(text[:n]); !errors.Is(err, ErrTruncated) {
			t.Fatalf("the first %d of %d characters: %v", n, len(text), err)
		}
	}
	typed := strings.Replace(text, text[60:61], map[bool]string{true: "b", false: "a"}[text[60] == 'a'], 1)
	b := []byte(text)
	b[60] = 'a' + (b[60]-'a'+1)%26
	for _, c := range []struct {
		name, text string
		want       error
	}{
		{"a letter replaced", string(b), ErrTyped},
		{"another letter replaced", typed, ErrTyped},
		{"a digit that base32 has not", text[:60] + "8" + text[61:], ErrTyped},
		{"a letter too many", text + "a", ErrTyped},
		{"eight letters too many", text + "aaaaaaaa", ErrTyped},
		{"a later version", "filch3" + text[6:], ErrTextVersion},
		{"the secret alone", known(3).Encode(), ErrTextKind},
		{"the identity", string(FromSeed(known(1)).Marshal()), ErrTextKind},
		{"something else", "hunter2", ErrTextKind},
		{"a large file", strings.Repeat("filch1", 1<<20), ErrTextKind},
	} {
		_, err := ParseInvitation(c.text)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
		if err != nil && strings.Contains(err.Error(), text[30:40]) {
			t.Errorf("%s: the message shows the secret: %v", c.name, err)
		}
	}
	if _, err := ParseInvitation(""); err == nil {
		t.Error("an empty join string was taken")
	}
}

func TestJoinStringIsBounded(t *testing.T) {
	inv := Invitation{Secret: known(1)}
	addr := ma.StringCast("/ip6/2001:db8::1/udp/65535/quic-v1/p2p/" + FromSeed(known(9)).ID().String())
	for i := range 40 {
		inv.Peers = append(inv.Peers, peer.AddrInfo{ID: FromSeed(known(byte(i))).ID(), Addrs: make([]ma.Multiaddr, 0)})
		for range 40 {
			inv.Peers[i].Addrs = append(inv.Peers[i].Addrs, addr)
		}
	}
	text := inv.Encode()
	if len(text) > maxTextLen/2 {
		t.Errorf("%d characters", len(text))
	}
	got, err := ParseInvitation(text)
	if err != nil || len(got.Peers) != MaxInvitedPeers || len(got.Peers[0].Addrs) != MaxInvitedAddrs {
		t.Fatalf("%v, %v", got, err)
	}
	if a := got.Peers[0].Addrs[0].String(); strings.Contains(a, "p2p") {
		t.Errorf("address with a peer ID: %s", a)
	}
}

// A later version may add fields behind the peers.
func TestJoinStringTakesLaterFields(t *testing.T) {
	inv := invitation(t)
	payload, err := joinStringKind.decode(inv.Encode())
	if err != nil {
		t.Fatal(err)
	}
	got, err := ParseInvitation(joinStringKind.encode(append(payload, "expires tomorrow"...)))
	if err != nil || len(got.Peers) != 2 {
		t.Errorf("%v, %v", got, err)
	}
	for n := range len(payload) {
		if _, err := ParseInvitation(joinStringKind.encode(payload[:n])); err == nil {
			t.Fatalf("a join string with only %d of %d bytes inside was taken", n, len(payload))
		}
	}
}

// TestEachKindOfTextHasItsOwnVersion: the next format of one leaves the others readable, and is refused with what to do.
func TestEachKindOfTextHasItsOwnVersion(t *testing.T) {
	secret, id := known(3), FromSeed(known(1))
	defer func(was textKind) { joinStringKind = was }(joinStringKind)
	now := joinStringKind
	joinStringKind.version = pinnedVersion + 1
	next := invitation(t).Encode()
	if _, err := ParseInvitation(next); err != nil {
		t.Errorf("the next filch does not read its own join string: %v", err)
	}
	if got, err := ParseSecret(Secret(secret).Encode()); err != nil || !got.Equal(secret) {
		t.Errorf("the secret: %v", err)
	}
	if got, err := ParseIdentity(id.Marshal()); err != nil || got.ID() != id.ID() {
		t.Errorf("the identity: %v", err)
	}
	joinStringKind = now
	if _, err := ParseInvitation(next); !errors.Is(err, ErrTextVersion) || !strings.Contains(err.Error(), "upgrade filch on this machine") {
		t.Errorf("a join string of the next filch: %v", err)
	}
}

// TestTextsOfTheFirstRelease are read, also with something appended.
func TestTextsOfTheFirstRelease(t *testing.T) {
	secret, id := known(3), FromSeed(known(1))
	for _, c := range []struct {
		kind   textKind
		golden string
		parse  func(string) bool
	}{
		{secretKind, goldenSecret, func(s string) bool { got, err := ParseSecret(s); return err == nil && got.Equal(secret) }},
		{identityKind, goldenIdentity, func(s string) bool { got, err := ParseIdentity([]byte(s)); return err == nil && got.ID() == id.ID() }},
		{joinStringKind, goldenJoin, func(s string) bool {
			got, err := ParseInvitation(s)
			return err == nil && got.Secret.Equal(secret) && len(got.Peers) == 2
		}},
	} {
		payload, err := c.kind.decode(c.golden)
		if err != nil || !c.parse(c.golden) || !c.parse(c.kind.encode(append(payload, "later"...))) {
			t.Errorf("%s: %v", c.kind.name, err)
		}
	}
	if Secret(secret).Encode() != goldenSecret || strings.TrimSpace(string(id.Marshal())) != goldenIdentity || invitation(t).Encode() != goldenJoin {
		t.Errorf("they are written otherwise now: the first release could not read them\n%s\n%s\n%s", Secret(secret).Encode(), id.Marshal(), invitation(t).Encode())
	}
}

// Texts of the first release.
const (
	goldenSecret   = "filchsecret1aaqagbafaydqqcikbmga2dqpcaireeyuculbogazdinryhi6d4qcciwrdi5xw"
	goldenIdentity = "filchidentity1aaqacaqdaqcqmbyibefawdanbyhraeiscmkbkfqxdamrugy4dupb6ig3x7cbk"
	goldenJoin     = "filch1aczqgbafaydqqcikbmga2dqpcaireeyuculbogazdinryhi6d4qcciqceyacicabciqahiihx7z44ef6dvyn2ghhjpajsz7e2yyjxjinl4o5zbtecjktdoacbmcmbkaba6iqehixzubrikp5aaaaaaaaaaaaaaaaaaaaaaabayorojqaeqeacerapg2vmlup4zkpsqdywejorkmlu6ib7bj242k35v7a4oiqxlieszsaecyeycuacb4raiorptidcqu72aaaaaaaaaaaaaaaaaaaaaaacbq5c653xpsu"
)

func FuzzParseInvitation(f *testing.F) {
	f.Add(invitation(f).Encode())
	f.Add(known(1).Encode())
	f.Add("filch1")
	f.Fuzz(func(t *testing.T, text string) {
		inv, err := ParseInvitation(text)
		if err != nil {
			return
		}
		again, err := ParseInvitation(inv.Encode())
		if err != nil || !again.Secret.Equal(inv.Secret) || len(again.Peers) != len(inv.Peers) {
			t.Errorf("%v does not survive: %v, %v", inv, again, err)
		}
	})
}

// FuzzInvitationPayload reaches the code behind the checksum.
func FuzzInvitationPayload(f *testing.F) {
	payload, err := joinStringKind.decode(invitation(f).Encode())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(payload)
	f.Fuzz(func(t *testing.T, b []byte) {
		inv, err := parseInvitation(b)
		if err == nil && (len(inv.Peers) > MaxInvitedPeers || inv.Secret.IsZero()) {
			t.Errorf("%v was taken", inv)
		}
	})
}
