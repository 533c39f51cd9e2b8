package identity

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// known returns a secret that is the same in every run.
func known(b byte) (s Secret) {
	for i := range s {
		s[i] = b + byte(i)
	}
	return s
}

// Members of different versions can communicate only while these values stay.
func TestKeysNeverChange(t *testing.T) {
	s := known(1)
	for _, c := range []struct{ name, got, want string }{
		{"gossip key", hex.EncodeToString(s.GossipKey()), "23d6fe321f7fe1021d93c4f75e05b23d65a17e08a5e15c489524574b50f9c509"},
		{"news key", hex.EncodeToString(s.NewsKey()), "a7578ff92a301f2c18eaefbb028ad10b9e4e3fb5f0c19c46b4db8b180c37d4ac"},
		{"verify key", hex.EncodeToString(s.Cluster().Key()), "f9bf98f51b874bfe081fe6d641456e58a6b1fde0ba12bda62469ec2d0a48f3f7"},
		{"cluster ID", s.Cluster().ID(), "mmz7g5wska4x27go"},
		{"text", s.Encode(), "filchsecret1aaqacaqdaqcqmbyibefawdanbyhraeiscmkbkfqxdamrugy4dupb6ifgpxjne"},
		{"peer ID", FromSeed(known(1)).ID().String(), "12D3KooWJ1TsijH7H5F74hfAD5XishQz3sxrmAtVY37GtNd9CqYf"},
	} {
		if c.got != c.want {
			t.Errorf("%s: %s, was %s", c.name, c.got, c.want)
		}
	}
}

func TestKeysOfOneSecretDiffer(t *testing.T) {
	s := known(1)
	seen := map[string]string{}
	for name, key := range map[string][]byte{
		"secret": s[:], "gossip": s.GossipKey(), "news": s.NewsKey(), "signing": s.deriveKey(signingKeyLabel), "verify": s.Cluster().Key(),
	} {
		if len(key) != KeySize {
			t.Errorf("%s key has %d bytes", name, len(key))
		}
		if other := seen[string(key)]; other != "" {
			t.Errorf("%s and %s key are the same", name, other)
		}
		seen[string(key)] = name
	}
	if known(1).Cluster() == known(2).Cluster() {
		t.Error("two secrets, one cluster")
	}
}

func TestSecretIsNeverPrinted(t *testing.T) {
	s, id := known(1), FromSeed(known(1))
	inv := Invitation{Secret: s, Peers: []peer.AddrInfo{{ID: id.ID()}}}
	type config struct {
		Secret     Secret
		Identity   Identity
		Invitation Invitation
		Pointer    *Secret
	}
	c := config{s, id, inv, &s}
	var out bytes.Buffer
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d", "%b", "%o", "%08b", "%c", "%U", "%t"} {
		fmt.Fprintf(&out, verb+" "+verb+" "+verb+" "+verb+" "+verb+"\n", s, id, inv, c, &s)
	}
	for _, h := range []slog.Handler{slog.NewTextHandler(&out, nil), slog.NewJSONHandler(&out, nil)} {
		slog.New(h).Info("x", "s", s, "p", &s, "id", id, "inv", inv, "c", c)
	}
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	out.Write(b)
	text := out.String()
	for _, form := range []string{"%d", "%x", "%X", "%o", "%b"} {
		first := fmt.Sprintf(form, s[:8])
		first = strings.Trim(first, "[]")
		for _, f := range []string{first, strings.ReplaceAll(first, " ", ", "), strings.ReplaceAll(first, " ", ",")} {
			if strings.Contains(text, f) {
				t.Errorf("the secret is visible as %q in:\n%s", f, text)
			}
		}
	}
	if strings.Contains(text, base32Lower.EncodeToString(s[5:10])) {
		t.Errorf("the secret is visible as base32 in:\n%s", text)
	}
}

func TestSecretEncode(t *testing.T) {
	s := NewSecret()
	if s == NewSecret() {
		t.Fatal("two new secrets are the same")
	}
	got, err := ParseSecret(s.Encode())
	if err != nil || !got.Equal(s) {
		t.Fatalf("%v, %v", got.Equal(s), err)
	}
	if _, err := ParseSecret(Secret{}.Encode()); err == nil {
		t.Error("a secret of zeros was taken")
	}
}

func TestIdentityMarshal(t *testing.T) {
	id := New()
	got, err := ParseIdentity(id.Marshal())
	if err != nil || got.ID() != id.ID() || !got.Key().Equals(id.Key()) {
		t.Fatalf("%v, %v", got, err)
	}
	if id.ID() == New().ID() {
		t.Error("two new identities are the same")
	}
	if _, err := ParseIdentity([]byte(NewSecret().Encode())); err == nil {
		t.Error("a secret was taken for an identity")
	}
}

func TestSignature(t *testing.T) {
	a, b := FromSeed(known(1)), FromSeed(known(2))
	msg := []byte("three free cores")
	sig := a.Sign(msg)
	if !VerifySignature(a.ID(), msg, sig) {
		t.Error("a good signature was refused")
	}
	if VerifySignature(b.ID(), msg, sig) {
		t.Error("the signature of another peer was taken")
	}
	if VerifySignature(a.ID(), append(msg, '!'), sig) {
		t.Error("an altered message was taken")
	}
	if VerifySignature(a.ID(), msg, sig[:63]) || VerifySignature("", msg, sig) || VerifySignature("not a peer ID", msg, sig) || VerifySignature(a.ID(), msg, nil) {
		t.Error("nonsense was taken")
	}
	// libp2p's signatures with the same key, in a handshake, are
	// not valid here, and the other way round.
	plain, err := a.Key().Sign(msg)
	if err != nil {
		t.Fatal(err)
	}
	if VerifySignature(a.ID(), msg, plain) {
		t.Error("a signature that libp2p made was taken")
	}
	if ok, _ := a.Key().GetPublic().Verify(msg, sig); ok {
		t.Error("our signature is one that libp2p takes")
	}
}

// Only Ed25519 keys are identities, so that there is one way to verify.
func TestSignatureOfOtherKeys(t *testing.T) {
	key, _, err := crypto.GenerateSecp256k1Key(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	sig, err := key.Sign(withSignaturePrefix([]byte("x")))
	if err != nil {
		t.Fatal(err)
	}
	if VerifySignature(id, []byte("x"), sig) {
		t.Error("a signature by a secp256k1 key was taken")
	}
}

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func TestCertificateVerify(t *testing.T) {
	secret, member, other := known(1), FromSeed(known(1)).ID(), FromSeed(known(2)).ID()
	cert := secret.Issue(member, noon, noon.Add(time.Hour))
	forged := cert
	forged.validUntil += 3600
	selfMade := known(2).Issue(member, noon, noon.Add(time.Hour))
	claims := selfMade
	claims.cluster = secret.Cluster()

	for _, c := range []struct {
		name    string
		cert    Certificate
		cluster Cluster
		id      peer.ID
		now     time.Time
		want    string // part of the error; empty: valid
	}{
		{"a member", cert, secret.Cluster(), member, noon, ""},
		{"a clock that is a day late", cert, secret.Cluster(), member, noon.Add(-Slack), ""},
		{"a clock that is a day early", cert, secret.Cluster(), member, noon.Add(time.Hour + Slack), ""},
		{"a clock of 1970", cert, secret.Cluster(), member, time.Unix(0, 0), "not valid yet"},
		{"expired", cert, secret.Cluster(), member, noon.Add(time.Hour + Slack + time.Second), "has expired"},
		{"another peer", cert, secret.Cluster(), other, noon, "was issued for"},
		{"no peer", cert, secret.Cluster(), "", noon, "was issued for"},
		{"life prolonged", forged, secret.Cluster(), member, noon, ErrForged.Error()},
		{"another cluster", selfMade, secret.Cluster(), member, noon, "it belongs to cluster " + known(2).Cluster().ID()},
		{"claims to be of this cluster", claims, secret.Cluster(), member, noon, ErrForged.Error()},
		{"zero certificate", Certificate{}, secret.Cluster(), member, noon, "not a member"},
		{"zero certificate, zero cluster", Certificate{}, Cluster{}, "", noon, "not a member"},
	} {
		err := c.cert.Verify(c.cluster, c.id, c.now)
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s: %v", c.name, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// A change of any bit makes a certificate invalid.
func TestCertificateEveryBitCounts(t *testing.T) {
	secret, member := known(1), FromSeed(known(1)).ID()
	good := secret.Issue(member, noon, noon.Add(time.Hour)).Marshal()
	for i := range len(good) * 8 {
		b := bytes.Clone(good)
		b[i/8] ^= 1 << (i % 8)
		c, err := ParseCertificate(b)
		if err == nil && c.Verify(secret.Cluster(), member, noon) == nil {
			t.Fatalf("bit %d was turned and the certificate is still valid", i)
		}
	}
}

func TestCertificateMarshal(t *testing.T) {
	cert := known(1).Issue(FromSeed(known(1)).ID(), noon, noon.Add(time.Hour))
	b := cert.Marshal()
	const golden = "01f9bf98f51b874bfe081fe6d641456e58a6b1fde0ba12bda62469ec2d0a48f3f7" + // version, cluster
		"2600240801122079b5562e8fe654f94078b112e8a98ba7901f853ae695bed7e0e3910bad049664" + // peer
		"0000000069a42a400000000069a43850" + // from, until
		"205778e26143b458185d4715e2f995761c1085784c3b79366088c5250b6144c0054738f4bc16680ce38a01946c46e04edb622f22cefdbd15de7fdc5ffbc82e02"
	if hex.EncodeToString(b) != golden {
		t.Errorf("encoded as %x", b)
	}
	got, err := ParseCertificate(b)
	if err != nil || got != cert {
		t.Fatalf("%+v, %v", got, err)
	}
	for n := range len(b) {
		if _, err := ParseCertificate(b[:n]); !errors.Is(err, ErrMalformed) {
			t.Fatalf("%d bytes: %v", n, err)
		}
	}
	if _, err := ParseCertificate(append(b, 0)); !errors.Is(err, ErrMalformed) {
		t.Errorf("a trailing byte: %v", err)
	}
}

func FuzzParseCertificate(f *testing.F) {
	f.Add(known(1).Issue(FromSeed(known(1)).ID(), noon, noon.Add(time.Hour)).Marshal())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := ParseCertificate(b)
		if err != nil {
			return
		}
		if !bytes.Equal(c.Marshal(), b) {
			t.Errorf("%x became %x", b, c.Marshal())
		}
		if err := c.Verify(known(2).Cluster(), c.Peer(), noon); err == nil {
			t.Errorf("%x is valid", b)
		}
	})
}
