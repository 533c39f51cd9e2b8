package admission

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func seed() (s [SeedSize]byte) {
	rand.Read(s[:])
	return s
}

// ok returns what a step answers, which must be no error.
func ok(t *testing.T) func([]byte, error) []byte {
	t.Helper()
	return func(b []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
}

// meet leads an asker and a member to their words.
func meet(t *testing.T, asker, member Party) (*Asker, *Member) {
	t.Helper()
	a, message := NewAsker(seed(), asker)
	m := NewMember(seed(), member)
	message = ok(t)(a.Step(ok(t)(m.Step(message))))
	if message = ok(t)(a.Step(ok(t)(m.Step(message)))); message != nil {
		t.Fatalf("after the words the asker says %s", message)
	}
	return a, m
}

var pi, laptop = Party{Name: "kitchen-2", Cores: 4}, Party{Name: "ann-laptop", Cluster: "k3j2"}

// TestAdmission: both sides have the same words, and the join string arrives after both users have agreed.
func TestAdmission(t *testing.T) {
	a, m := meet(t, pi, laptop)
	if a.Words() != m.Words() || len(strings.Fields(a.Words())) != 3 {
		t.Fatalf("%q, %q", a.Words(), m.Words())
	}
	if a.Other() != laptop || m.Other() != pi {
		t.Errorf("%+v, %+v", a.Other(), m.Other())
	}
	typed := " " + strings.ToUpper(strings.ReplaceAll(a.Words(), " ", "-  ")) + "\n"
	if _, err := a.Step(m.Accept(typed)); err != nil || !a.Accepted() {
		t.Fatal(err, a.Accepted())
	}
	last := ok(t)(m.Invite(ok(t)(a.Confirm()), "filch1secret"))
	if bytes.Contains(last, []byte("secret")) {
		t.Error("the join string is not encrypted")
	}
	if got, err := a.Invitation(last); got != "filch1secret" || err != nil {
		t.Error(got, err)
	}
	if _, err := a.Invitation(last); err == nil {
		t.Error("an invitation was taken twice")
	}
}

// TestOneInTheMiddle: a machine that takes part in two exchanges has other words on each side, and nothing that one side proves is good for the other.
func TestOneInTheMiddle(t *testing.T) {
	a, evilMember := meet(t, pi, laptop)
	evilAsker, m := meet(t, pi, laptop)
	if a.Words() == m.Words() {
		t.Fatal("the words are the same on both sides")
	}
	if m.Accept(a.Words()) != nil {
		t.Error("the member accepts the words of another exchange")
	}
	accepted := m.Accept(m.Words())
	if _, err := a.Step(accepted); err == nil || a.Accepted() {
		t.Error("what a member has accepted in another exchange counts here")
	}
	_, _ = evilMember, evilAsker
}

// TestNoKeyAfterTheCommitment: a side that has seen the other's key cannot replace its own, to search for words.
func TestNoKeyAfterTheCommitment(t *testing.T) {
	_, first := NewAsker(seed(), pi)
	m := NewMember(seed(), laptop)
	ok(t)(m.Step(first))
	if _, err := m.Step(encode(newEphemeralKey(seed()).reveal())); err == nil || m.Words() != "" {
		t.Error("the member takes another key than the committed one:", err)
	}
	a, first := NewAsker(seed(), pi)
	ok(t)(a.Step(ok(t)(NewMember(seed(), laptop).Step(first))))
	if _, err := a.Step(encode(newEphemeralKey(seed()).reveal())); err == nil || a.Words() != "" {
		t.Error("the asker takes another key than the committed one:", err)
	}
}

// TestEveryChangedByteCounts: if a message before the words arrives changed, the words differ or there are none.
func TestEveryChangedByteCounts(t *testing.T) {
	for which := range 4 {
		a, first := NewAsker(seed(), pi)
		m := NewMember(seed(), laptop)
		messages, message := 0, first
		pass := func(b []byte) []byte {
			if messages++; messages-1 == which {
				b = bytes.Replace(b, []byte(`{"`), []byte(`{ "`), 1) // the same for a reader of JSON
			}
			return b
		}
		var err error
		for _, step := range []func([]byte) ([]byte, error){m.Step, a.Step, m.Step, a.Step} {
			if message, err = step(pass(message)); err != nil {
				break
			}
		}
		if err == nil && a.Words() == m.Words() {
			t.Errorf("message %d was changed, and the words are the same", which)
		}
	}
}

// TestReplay: the messages of an earlier exchange are worth nothing in a new one, and none may come twice.
func TestReplay(t *testing.T) {
	a, first := NewAsker(seed(), pi)
	m := NewMember(seed(), laptop)
	second := ok(t)(m.Step(first))
	third := ok(t)(a.Step(second))
	ok(t)(a.Step(ok(t)(m.Step(third))))
	accepted := m.Accept(a.Words())
	ok(t)(a.Step(accepted))
	confirmed := ok(t)(a.Confirm())

	again := NewMember(seed(), laptop)
	ok(t)(again.Step(first))
	ok(t)(again.Step(third))
	if again.Words() == a.Words() {
		t.Error("a replayed asker gets the same words")
	}
	again.Accept(again.Words())
	if _, err := again.Invite(confirmed, "filch1secret"); err == nil {
		t.Error("a replayed confirmation gets the join string")
	}
	if _, err := m.Step(third); err == nil {
		t.Error("a message was taken twice")
	}
}

// TestReflection: a side that is sent its own messages does not go on.
func TestReflection(t *testing.T) {
	a, first := NewAsker(seed(), pi)
	opened, err := a.Step(first)
	if err == nil {
		_, err = a.Step(opened)
	}
	if err == nil || a.Words() != "" {
		t.Error("the asker has agreed with itself on", a.Words())
	}
}

// TestTwoAtOnce: typed words belong to one of two requests.
func TestTwoAtOnce(t *testing.T) {
	one, first := meet(t, pi, laptop)
	_, second := meet(t, pi, laptop)
	if second.Accept(one.Words()) != nil || first.Accept(one.Words()) == nil {
		t.Error("the words of one request admit the other")
	}
}

// TestNoIsFinal: without the right words, or the other user's yes, there is no join string; nothing goes on after an error.
func TestNoIsFinal(t *testing.T) {
	a, m := meet(t, pi, laptop)
	for _, typed := range []string{"", "\n", "amber", m.Words() + " amber", strings.Join(strings.Fields(m.Words())[:2], " ")} {
		if m.Accept(typed) != nil {
			t.Errorf("%q is accepted for %q", typed, m.Words())
		}
	}
	if _, err := a.Confirm(); err == nil {
		t.Error("the asker confirms what no member has accepted")
	}
	if _, err := m.Invite(encode(proof{a.deriveKeyMaterial("confirmed", 32)}), "filch1secret"); err == nil {
		t.Error("a member invites without typed words")
	}
	if m.Accept(m.Words()) != nil {
		t.Error("a member goes on after an error")
	}
}

// TestOddParties are refused, or shown as they are.
func TestOddParties(t *testing.T) {
	for _, p := range []Party{{}, {Name: strings.Repeat("x", maxPartyFieldSize+1)}, {Name: "a\xff"}, {Name: "x", Cores: -1}} {
		_, first := NewAsker(seed(), p)
		if _, err := NewMember(seed(), laptop).Step(first); err == nil && p.Name != "a\xff" { // JSON replaces what is no text
			t.Errorf("%+v is greeted", p)
		}
	}
	a, m := meet(t, Party{Name: "küche \"2\" \x1b[2J"}, laptop)
	if a.Words() != m.Words() || m.Other().Name != "küche \"2\" \x1b[2J" {
		t.Errorf("%q", m.Other().Name)
	}
	other := bytes.Replace(firstOf(pi), []byte(`"version":2`), []byte(`"version":1`), 1)
	if _, err := NewMember(seed(), laptop).Step(other); err == nil || !strings.Contains(err.Error(), "release") {
		t.Error("another version:", err)
	}
}

func firstOf(p Party) []byte {
	_, first := NewAsker(seed(), p)
	return first
}

// TestWords are 256, and differ in their first four letters and in more than one letter.
func TestWords(t *testing.T) {
	if len(wordList) != 256 {
		t.Fatal(len(wordList))
	}
	for i, a := range wordList {
		for _, b := range wordList[:i] {
			if a[:4] == b[:4] || len(a) == len(b) && differences(a, b) < 2 {
				t.Errorf("%s and %s are too near", a, b)
			}
		}
	}
}

// TestTheThreeWordsDiffer, and each number below 256 × 255 × 254 has its own.
func TestTheThreeWordsDiffer(t *testing.T) {
	seen := make(map[string]bool)
	for n := uint64(0); n < 256*255*254; n += 1009 {
		said := chooseWords(binary.BigEndian.AppendUint64(nil, n))
		if w := strings.Fields(said); w[0] == w[1] || w[0] == w[2] || w[1] == w[2] || seen[said] {
			t.Fatalf("%d: %s", n, said)
		}
		seen[said] = true
	}
}

func differences(a, b string) (n int) {
	for i := range a {
		if a[i] != b[i] {
			n++
		}
	}
	return n
}

// FuzzSteps: no message of a stranger causes a panic, or words without a key that was committed to.
func FuzzSteps(f *testing.F) {
	_, first := NewAsker([SeedSize]byte{}, pi)
	f.Add(first, encode(newEphemeralKey([SeedSize]byte{}).reveal()))
	f.Add([]byte(`{"version":2}`), []byte(`{}`))
	f.Fuzz(func(t *testing.T, one, two []byte) {
		m := NewMember([SeedSize]byte{1}, laptop)
		a, _ := NewAsker([SeedSize]byte{2}, pi)
		for _, step := range []func([]byte) ([]byte, error){m.Step, a.Step} {
			if _, err := step(one); err == nil {
				step(two)
			}
		}
		if a.Words() != "" && !bytes.Contains(two, []byte("nonce")) {
			t.Error("words without a key")
		}
	})
}
