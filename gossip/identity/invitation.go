package identity

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
)

// An Invitation holds what a machine needs to join a cluster: the secret, and the addresses of members to dial first,
// which may be omitted where mDNS finds them. Any machine with the invitation can join, run tasks like every other
// member, and invite others. Printing it shows a placeholder for the secret.
type Invitation struct {
	Secret Secret
	Peers  []peer.AddrInfo
	Pin    *Pin // nil unless the cluster has a list of trusted members
}

// These are the limits of a join string. A few members with a few addresses each are enough for the first contact, and
// keep the string short enough to paste.
const (
	MaxInvitedPeers      = 16
	MaxInvitedAddrs      = 16  // the most addresses of each peer in a join string
	maxJoinStringAddrLen = 255 // the maximum size of an encoded multiaddr, in bytes
)

// Encode returns the join string. Peers and addresses beyond MaxInvitedPeers and MaxInvitedAddrs are left out, the last
// ones first.
func (inv Invitation) Encode() string {
	b := append([]byte(nil), inv.Secret[:]...)
	peers := inv.Peers[:min(len(inv.Peers), MaxInvitedPeers)]
	b = append(b, byte(len(peers)))
	for _, p := range peers {
		b = appendField(b, []byte(p.ID))
		addrs := addrsForJoinString(p)
		b = append(b, byte(len(addrs)))
		for _, a := range addrs {
			b = appendField(b, a)
		}
	}
	return joinStringKind.encodePinned(inv.Pin, b)
}

// addrsForJoinString returns the addresses of p for the join string, without the peer ID that
// some end with.
func addrsForJoinString(p peer.AddrInfo) (addrs [][]byte) {
	for _, a := range p.Addrs {
		if transport, id := peer.SplitAddr(a); id != "" {
			a = transport
		}
		if b := a.Bytes(); len(b) > 0 && len(b) <= maxJoinStringAddrLen && len(addrs) < MaxInvitedAddrs {
			addrs = append(addrs, b)
		}
	}
	return addrs
}

func appendField(b, field []byte) []byte { return append(append(b, byte(len(field))), field...) }

// ParseInvitation reads a join string. White space and case do not matter. The
// error is one of [ErrTruncated], [ErrTyped], [ErrTextVersion] and [ErrTextKind],
// wrapped, and contains nothing of the text. Fields that a later version adds at
// the end are skipped.
func ParseInvitation(text string) (Invitation, error) {
	pin, payload, err := joinStringKind.decodePinned(text)
	if err != nil {
		return Invitation{}, err
	}
	inv, err := parseInvitation(payload)
	if err != nil {
		return Invitation{}, fmt.Errorf("%s: %w", joinStringKind.name, err)
	}
	inv.Pin = pin
	return inv, nil
}

func parseInvitation(b []byte) (Invitation, error) {
	var inv Invitation
	r := fieldReader{b: b}
	copy(inv.Secret[:], r.take(KeySize))
	if inv.Secret.IsZero() {
		return Invitation{}, ErrTyped
	}
	peers := r.count(MaxInvitedPeers)
	for range peers {
		id, err := peer.IDFromBytes(r.take(r.count(maxPeerIDLen)))
		if err != nil {
			return Invitation{}, fmt.Errorf("%w (a peer ID is invalid: %v)", ErrTyped, err)
		}
		info := peer.AddrInfo{ID: id}
		for range r.count(MaxInvitedAddrs) {
			a, err := ma.NewMultiaddrBytes(r.take(r.count(maxJoinStringAddrLen)))
			if err != nil {
				return Invitation{}, fmt.Errorf("%w (address: %v)", ErrTyped, err)
			}
			info.Addrs = append(info.Addrs, a)
		}
		inv.Peers = append(inv.Peers, info)
	}
	if r.failed {
		return Invitation{}, fmt.Errorf("%w (a field is missing)", ErrTyped)
	}
	return inv, nil
}

// A fieldReader reads fields that are preceded by a length byte. After a field that is missing or too long, failed is
// set and all further fields are empty.
type fieldReader struct {
	b      []byte
	failed bool
}

func (r *fieldReader) take(n int) []byte {
	if n > len(r.b) {
		r.b, r.failed = nil, true
		return nil
	}
	field := r.b[:n]
	r.b = r.b[n:]
	return field
}

func (r *fieldReader) count(most int) int {
	b := r.take(1)
	switch {
	case b == nil:
		return 0
	case int(b[0]) > most:
		r.b, r.failed = nil, true
		return 0
	}
	return int(b[0])
}

// String shows the number of peers and a placeholder for the secret.
func (inv Invitation) String() string {
	return fmt.Sprintf("invitation{%s, %d peers}", redactedSecret, len(inv.Peers))
}

// A textKind is one use of the shared text format, such as a join string or a secret. Its text begins with a word and
// the format's version, as in filch1 or filchsecret1. Each kind has its own versions. Readers skip data that is
// appended to a payload, so that needs no new version. The digit 1 is not in the base32 alphabet, so it marks the end
// of the prefix.
type textKind struct {
	prefix string // the beginning of the text, before the version
	name   string // the name of the kind in error messages
	// version is the digit of the format version that this release reads and writes.
	version byte
}

var (
	joinStringKind = textKind{"filch", "join string", '1'}
	secretKind     = textKind{"filchsecret", "cluster secret", '1'}
	identityKind   = textKind{"filchidentity", "node identity", '1'}
	operatorKind   = textKind{"filchoperator", "operator key", '1'}
)

const (
	// checksumSize is how many bytes of SHA-256 form the checksum of a join string or of a key in text form. One
	// mistyped text in 4 billion goes undetected.
	checksumSize = 4
	// maxTextLen limits the length of a join string or key that is decoded, so that passing a large file by mistake
	// costs nothing.
	maxTextLen = 64 << 10
)

var base32Lower = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// These errors report a join string or key in text form that cannot be decoded. Test for them with errors.Is.
var (
	// ErrTruncated means that the end of the text is missing, for example because only half a line was copied.
	ErrTruncated = errors.New("the string is truncated; copy the whole string")
	// ErrTyped means that a character is wrong, or that characters are missing in the middle.
	ErrTyped = errors.New("the string contains a typo; copy and paste it instead of typing it")
	// ErrTextVersion means that the text has a newer format than this release can read.
	ErrTextVersion = errors.New("the string was created by a newer version of filch; upgrade filch on this machine")
	// ErrTextKind means that the text is not of the expected kind.
	ErrTextKind = errors.New("the string has the wrong format")
)

// encode returns the prefix and version, followed by the payload's length, the payload and a checksum in base32.
func (k textKind) encode(payload []byte) string {
	b := binary.BigEndian.AppendUint16(nil, uint16(len(payload)))
	b = append(b, payload...)
	b = append(b, k.checksum(b)...)
	return k.prefix + string(k.version) + base32Lower.EncodeToString(b)
}

// decode returns the payload of a text, or an error that says what is wrong with the text.
func (k textKind) decode(text string) ([]byte, error) {
	if len(text) > maxTextLen {
		return nil, fmt.Errorf("%s: %w: at %d bytes, the string is too long", k.name, ErrTextKind, len(text))
	}
	text = strings.ToLower(strings.Join(strings.Fields(text), "")) // a mail may have broken the line
	body, err := k.cutPrefix(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k.name, err)
	}
	payload, err := k.decodeBody(body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k.name, err)
	}
	return payload, nil
}

// cutPrefix returns the text without its prefix and version. If the text is of another kind, the error names that kind.
func (k textKind) cutPrefix(text string) (string, error) {
	if text == "" {
		return "", errors.New("the string is empty")
	}
	word := text[:len(text)-len(strings.TrimLeft(text, "abcdefghijklmnopqrstuvwxyz"))]
	if word != k.prefix {
		if word != "" && strings.HasPrefix(k.prefix, text) {
			return "", ErrTruncated
		}
		for _, other := range []textKind{joinStringKind, secretKind, identityKind, operatorKind} {
			if word == other.prefix {
				return "", fmt.Errorf("%w: this is a %s", ErrTextKind, other.name)
			}
		}
		return "", fmt.Errorf("%w: the string should begin with %s%c", ErrTextKind, k.prefix, k.version)
	}
	rest := text[len(word):]
	switch {
	case rest == "":
		return "", ErrTruncated
	case rest[0] != k.version:
		return "", ErrTextVersion
	}
	return rest[1:], nil
}

func (k textKind) decodeBody(body string) ([]byte, error) {
	// The length of base32 is never 1, 3 or 6 modulo 8, because the last character would not complete a byte. Drop that
	// character, so that the declared length can still be read to tell truncation from a typo.
	whole := body
	for len(whole)%8 == 1 || len(whole)%8 == 3 || len(whole)%8 == 6 {
		whole = whole[:len(whole)-1]
	}
	b, err := base32Lower.DecodeString(whole)
	if err != nil {
		return nil, ErrTyped
	}
	if len(b) < 2 {
		return nil, ErrTruncated
	}
	want := 2 + int(binary.BigEndian.Uint16(b)) + checksumSize
	switch {
	case len(b) < want:
		return nil, ErrTruncated
	case len(b) > want || len(whole) != len(body):
		return nil, ErrTyped
	}
	sum := b[want-checksumSize:]
	if !bytes.Equal(sum, k.checksum(b[:want-checksumSize])) {
		return nil, ErrTyped
	}
	return b[2 : want-checksumSize], nil
}

func (k textKind) checksum(b []byte) []byte {
	h := sha256.New()
	h.Write([]byte(k.prefix))
	h.Write([]byte{k.version})
	h.Write(b)
	return h.Sum(nil)[:checksumSize]
}
