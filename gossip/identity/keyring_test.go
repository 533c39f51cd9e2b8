package identity

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
)

// The model goes through all states that rotations can lead to, with the product's own keyrings: the operator rotates on any side of a
// partition, with and without expelling a node; members are off and come back; and the expelled node asks all members, under its own
// identity and under a new one that it certifies with each secret that it has, and offers them rotations of its own.

const (
	honest    = 3            // nodes 0 to 2 remain
	outcast   = peer.ID("x") // is expelled in some states
	double    = peer.ID("y") // an identity that the outcast has made
	rotations = 2            // at most
)

var (
	operator = Operator{seed: known(100)}
	usurper  = Operator{seed: known(200)}
)

func nodeID(i int) peer.ID { return peer.ID(string(rune('a' + i))) }

// A modelState is comparable: equal keyrings have one pointer.
type modelState struct {
	rings   [honest]*Keyring
	theirs  *Keyring // what the outcast has
	off     int      // bits of nodes
	apart   bool     // node 0 is cut off from the others
	rotated int
}

// A model remembers the results of the keyrings' methods, which are the same for the same keyrings: signatures cost most of the time.
type model struct {
	t        *testing.T
	rings    map[string]*Keyring // by content
	met      map[meeting][2]*Keyring
	rotated  map[turn]*Keyring
	intruded map[[2]*Keyring]*Keyring
	healed   map[[honest + 1]*Keyring]bool
}

// A meeting is one of two peers with these keyrings.
type meeting struct {
	a, b     *Keyring
	idA, idB peer.ID
}

type turn struct {
	from   *Keyring
	number int
	expels bool
}

// same returns one pointer for equal keyrings.
func (m *model) same(k *Keyring) *Keyring {
	key := string(k.Marshal())
	if m.rings[key] == nil {
		m.rings[key] = k
	}
	return m.rings[key]
}

func (m *model) merge(k, other *Keyring) *Keyring {
	merged, err := k.Merge(other)
	if err != nil {
		m.t.Fatalf("keyrings of one cluster do not merge: %v", err)
	}
	return m.same(merged)
}

func (m *model) receive(k *Keyring, from peer.ID, l Letter) *Keyring {
	got, err := k.Receive(from, l, noon)
	if err != nil {
		m.t.Fatalf("a remaining node refuses another one's secrets: %v", err)
	}
	return m.same(got)
}

func certificates(k *Keyring, id peer.ID) []Certificate { return k.Ask(id, noon).Certificates }

// exchange is what two remaining nodes that reach each other do. It returns both keyrings afterwards.
func (m *model) exchange(a, b *Keyring, i, k int) (*Keyring, *Keyring) {
	at := meeting{a, b, nodeID(i), nodeID(k)}
	if got, ok := m.met[at]; ok {
		return got[0], got[1]
	}
	if err := errors.Join(a.Admit(at.idB, certificates(b, at.idB), noon), b.Admit(at.idA, certificates(a, at.idA), noon)); err != nil {
		m.t.Fatalf("remaining nodes refuse each other: %v", err)
	}
	reply := b.Reply(at.idB, at.idA, a.Ask(at.idA, noon), noon)
	a = m.receive(a, at.idB, reply)
	b = m.receive(b, at.idA, a.Reply(at.idA, at.idB, reply, noon))
	if a != b && !a.Equal(b) {
		m.t.Fatal("after an exchange both sides have different secrets")
	}
	m.met[at] = [2]*Keyring{a, b}
	return a, b
}

func (s modelState) on(i int) bool { return s.off&(1<<i) == 0 }
func (s modelState) joined(i, k int) bool {
	return s.on(i) && s.on(k) && !(s.apart && (i == 0) != (k == 0))
}

// next returns all states that one step leads to.
func (m *model) next(s modelState) (all []modelState) {
	all = append(all, s)
	all[0].apart = !s.apart
	for i := range honest {
		n := s
		n.off ^= 1 << i
		all = append(all, n)
		if !s.on(i) {
			continue
		}
		for k := range i {
			if s.joined(i, k) {
				n := s
				n.rings[i], n.rings[k] = m.exchange(s.rings[i], s.rings[k], i, k)
				all = append(all, n)
			}
		}
		for _, expels := range []bool{false, true} {
			if s.rotated < rotations {
				n := s
				n.rings[i] = m.rotate(turn{s.rings[i], s.rotated, expels})
				n.rotated++
				all = append(all, n)
			}
		}
		n = s
		n.theirs = m.intrude(s.rings[i], s.theirs)
		all = append(all, n)
	}
	return all
}

func (m *model) rotate(at turn) *Keyring {
	if m.rotated[at] == nil {
		secret := known(byte(10*at.number + 20))
		var expelled []peer.ID
		if at.expels {
			expelled = []peer.ID{outcast}
		}
		r, err := at.from.Rotate(operator, secret, []peer.ID{nodeID(0), nodeID(1), nodeID(2), outcast}, expelled)
		if err != nil {
			m.t.Fatal(err)
		}
		next, err := at.from.Adopt(r, secret)
		if err != nil {
			m.t.Fatal(err)
		}
		m.rotated[at] = m.same(next)
	}
	return m.rotated[at]
}

// intrude has the outcast ask a node for its secrets, and checks that it gets none that are not for it.
func (m *model) intrude(k, theirs *Keyring) *Keyring {
	at := [2]*Keyring{k, theirs}
	if m.intruded[at] != nil {
		return m.intruded[at]
	}
	got := theirs
	for _, id := range []peer.ID{outcast, double} {
		admitted := k.Admit(id, certificates(theirs, id), noon) == nil
		l := k.Reply(nodeID(0), id, theirs.Ask(id, noon), noon)
		if k.Expelled(outcast) && (admitted || l.Keyring != nil) {
			m.t.Fatalf("the expelled node is a member as %q: %t, and gets the secret: %t", id, admitted, l.Keyring != nil)
		}
		if l.Keyring != nil {
			got = m.merge(got, l.Keyring)
		}
	}
	m.intruded[at] = got
	return got
}

// heal has all remaining nodes meet, and checks what has to hold then.
func (m *model) heal(s modelState) {
	at := [honest + 1]*Keyring{s.rings[0], s.rings[1], s.rings[2], s.theirs}
	if m.healed[at] {
		return
	}
	m.healed[at] = true
	for range 2 {
		for i := range honest {
			for k := range i {
				s.rings[i], s.rings[k] = m.exchange(s.rings[i], s.rings[k], i, k)
			}
		}
	}
	for _, k := range s.rings {
		if k.Secret() != s.rings[0].Secret() {
			m.t.Fatal("the remaining nodes have different secrets")
		}
	}
	if k := s.rings[0]; k.Expelled(outcast) && s.theirs.Had(k.Secret()) {
		m.t.Fatal("the expelled node has the cluster's secret")
	}
	m.intrude(s.rings[0], s.theirs)
}

// TestRotationsConverge goes through the states of the model.
func TestRotationsConverge(t *testing.T) {
	m := &model{
		t: t, rings: map[string]*Keyring{}, met: map[meeting][2]*Keyring{}, rotated: map[turn]*Keyring{},
		intruded: map[[2]*Keyring]*Keyring{}, healed: map[[honest + 1]*Keyring]bool{},
	}
	first := m.same(NewKeyring(known(1)))
	start := modelState{rings: [honest]*Keyring{first, first, first}, theirs: first}
	seen := map[modelState]bool{start: true}
	for todo := []modelState{start}; len(todo) > 0; todo = todo[1:] {
		m.heal(todo[0])
		for _, n := range m.next(todo[0]) {
			if !seen[n] {
				seen[n] = true
				todo = append(todo, n)
			}
		}
	}
	t.Logf("%d states, %d keyrings", len(seen), len(m.rings))
}

func TestOnlyTheOperatorRotates(t *testing.T) {
	first := NewKeyring(known(1))
	next := known(2)
	r, err := first.Rotate(operator, next, []peer.ID{"a", outcast}, nil)
	if err != nil {
		t.Fatal(err)
	}
	mine, err := first.Adopt(r, next)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := mine.Rotate(usurper, known(3), nil, nil); !errors.Is(err, ErrOperator) {
		t.Errorf("another key rotates: %v", err)
	}
	// The usurper knows the secrets and makes a rotation of its own, as if there were no operator yet.
	forged, err := first.Rotate(usurper, known(3), []peer.ID{"a", outcast}, []peer.ID{"b"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := mine.Adopt(forged, known(3)); !errors.Is(err, ErrOperator) {
		t.Errorf("a forged rotation is adopted: %v", err)
	}
	theirs, err := first.Adopt(forged, known(3))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := mine.Merge(theirs); !errors.Is(err, ErrOperator) {
		t.Errorf("a keyring with a forged rotation is merged: %v", err)
	}
	b := r.Marshal()
	for i := range b {
		b[i] ^= 1
		if _, err := ParseRotation(b); !errors.Is(err, ErrRotation) {
			t.Fatalf("a rotation with another byte %d is believed: %v", i, err)
		}
		b[i] ^= 1
	}
	if _, err := first.Adopt(r, known(9)); !errors.Is(err, ErrRotation) {
		t.Errorf("a rotation to one secret brings another: %v", err)
	}
}

func TestKeyringsSurviveTheirText(t *testing.T) {
	k := NewKeyring(known(1))
	first := k
	for turn := range byte(maxOlderSecrets + 4) {
		r, err := k.Rotate(operator, known(turn+2), []peer.ID{FromSeed(known(turn)).ID()}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if k, err = k.Adopt(r, known(turn+2)); err != nil {
			t.Fatal(err)
		}
		got, err := ParseKeyring(k.Marshal())
		if err != nil {
			t.Fatal(err)
		}
		if !got.Equal(k) || !slices.Equal(got.Older(), k.Older()) {
			t.Fatalf("after %d rotations the keyring comes back as another one", turn+1)
		}
		if turn == 0 {
			first = k
		}
		if merged, err := k.Merge(first); err != nil || !merged.Equal(k) {
			t.Fatalf("after %d rotations a member that has only the first one changes the secret: %v", turn+1, err)
		}
	}
	if len(k.Older()) != maxOlderSecrets || !k.Had(known(1)) {
		t.Errorf("%d older secrets, the first among them: %t", len(k.Older()), k.Had(known(1)))
	}
	joiner, err := NewKeyring(k.Secret()).Merge(k)
	if err != nil || !joiner.Equal(k) || !joiner.Had(known(1)) {
		t.Errorf("a node that joined with the present secret does not get the older ones: %v", err)
	}
	if _, err := NewKeyring(known(77)).Merge(k); !errors.Is(err, ErrOtherCluster) {
		t.Errorf("a node of another cluster takes the rotations: %v", err)
	}
}

func TestOperatorKeySurvivesItsText(t *testing.T) {
	o := NewOperator()
	got, err := ParseOperator("\r\n " + strings.ToUpper(o.Encode()) + "\r\n")
	if err != nil || got != o {
		t.Errorf("%v", err)
	}
	if text := fmt.Sprintf("%v %+v %#v %x %s", o, o, o, o, o); strings.Contains(text, o.Encode()) || strings.Contains(text, fmt.Sprintf("%x", o.seed)) {
		t.Errorf("printing shows the key: %s", text)
	}
	if _, err := ParseOperator(known(1).Encode()); !errors.Is(err, ErrTextKind) || !strings.Contains(err.Error(), "cluster secret") {
		t.Errorf("a secret as an operator key: %v", err)
	}
}

func TestLettersSurviveTheirText(t *testing.T) {
	a, b := FromSeed(known(1)).ID(), FromSeed(known(2)).ID()
	old := NewKeyring(known(1))
	r, err := old.Rotate(operator, known(2), []peer.ID{a, b}, nil)
	if err != nil {
		t.Fatal(err)
	}
	k, err := old.Adopt(r, known(2))
	if err != nil {
		t.Fatal(err)
	}
	ask, err := ParseLetter(old.Ask(a, noon).Marshal())
	if err != nil || !k.Differs(ask) || old.Differs(ask) {
		t.Fatalf("the first letter: %v", err)
	}
	reply := k.Reply(b, a, ask, noon)
	reply.Settled = true
	got, err := ParseLetter(reply.Marshal())
	if err != nil || got.Keyring == nil || !got.Keyring.Equal(k) || !got.Settled || k.Differs(got) {
		t.Fatalf("the answer: %v", err)
	}
	if k.Reply(b, a, k.Ask(a, noon), noon).Keyring != nil {
		t.Error("a peer with the same keyring gets it again")
	}
	// Both sides of a partition have rotated.
	r, err = old.Rotate(operator, known(3), []peer.ID{a, b}, nil)
	if err != nil {
		t.Fatal(err)
	}
	other, err := old.Adopt(r, known(3))
	if err != nil {
		t.Fatal(err)
	}
	if both, err := k.Merge(other); err != nil || !both.Had(known(2)) || !both.Had(known(3)) || both.Secret() == known(2) || both.Secret() == known(3) {
		t.Errorf("after a partition both sides' secrets are not among the older ones: %v", err)
	}
}
