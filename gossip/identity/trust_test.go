package identity

import (
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
)

func trusting(ids ...peer.ID) TrustList { return TrustList{Exists: true, Trusted: ids} }

// withList returns the keyring after a rotation, as another node would parse it.
func withList(t *testing.T, k *Keyring, o Operator, list TrustList, expel ...peer.ID) *Keyring {
	t.Helper()
	secret := NewSecret()
	r, err := RotateTrusting(o, k.Root(), k.Rotations(), secret, nil, expel, list)
	if err == nil {
		k, err = k.Adopt(r, secret)
	}
	if err == nil {
		k, err = ParseKeyring(k.Marshal())
	}
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestMergedListsNeverWiden(t *testing.T) {
	o, unlisted := NewOperator(), NewKeyring(NewSecret())
	first := withList(t, unlisted, o, trusting("c", "b", "a"))
	second := withList(t, first, o, trusting("a", "b"))
	for name, c := range map[string]struct {
		other *Keyring
		want  []peer.ID
	}{
		"no list":                {unlisted, []peer.ID{"a", "b"}},
		"an older list":          {first, []peer.ID{"a", "b"}},
		"a concurrent rotation":  {withList(t, unlisted, o, TrustList{}), []peer.ID{"a", "b"}},
		"a concurrent list":      {withList(t, first, o, trusting("b", "d")), []peer.ID{"b"}},
		"a concurrent expulsion": {withList(t, first, o, first.TrustList(), "b"), []peer.ID{"a"}},
	} {
		for _, pair := range [][2]*Keyring{{second, c.other}, {c.other, second}} {
			merged, err := pair[0].Merge(pair[1])
			if err != nil {
				t.Fatal(name, err)
			}
			if list := merged.TrustList(); !list.Exists || !slices.Equal(list.Trusted, c.want) {
				t.Errorf("trust: after %s, the list is %+v, want %v", name, list, c.want)
			}
		}
	}
	elsewhere := withList(t, NewKeyring(NewSecret()), o, trusting("x")).mergedWith(nil, []cachedSecret{second.current})
	if _, err := second.Merge(elsewhere); err == nil {
		t.Error("trust: the list of the operator's other cluster has been accepted")
	}
	r, _ := second.Rotate(o, NewSecret(), nil, nil)
	if !TrustListOf([]Rotation{r}).Restricts("c") {
		t.Error("trust: a rotation has dropped the list")
	}
}

func TestANewcomerAcceptsOnlyThePinnedList(t *testing.T) {
	o := NewOperator()
	older := withList(t, NewKeyring(NewSecret()), o, trusting("laptop", "thief"))
	current := withList(t, older, o, trusting("laptop"))
	text := Invitation{Secret: current.Secret(), Pin: current.Pin()}.Encode()
	invitation, err := ParseInvitation(text)
	if err != nil || !strings.HasPrefix(text, "filch2") {
		t.Fatal(text, err)
	}
	newcomer := NewPinnedKeyring(invitation.Secret, invitation.Pin)
	replayed := older.mergedWith(nil, []cachedSecret{current.current})
	selfSigned := withList(t, NewKeyring(current.Secret()), NewOperator(), trusting("thief"))
	for name, offered := range map[string]*Keyring{"no list": NewKeyring(current.Secret()), "an older list": replayed, "its own list": selfSigned} {
		if merged, err := newcomer.Merge(offered); err == nil && !merged.TrustList().Restricts("thief") {
			t.Errorf("trust: a newcomer trusts a member that offers %s", name)
		}
	}
	for _, genuine := range []*Keyring{current, withList(t, current, o, current.TrustList())} {
		if merged, err := newcomer.Merge(genuine); err != nil || merged.TrustList().Restricts("laptop") {
			t.Errorf("a newcomer has not accepted the list: %v", err)
		}
	}
}

func FuzzPinnedSecret(f *testing.F) {
	f.Add(slices.Repeat([]byte{1}, 81))
	f.Fuzz(func(t *testing.T, payload []byte) {
		kind := secretKind
		kind.version = pinnedVersion
		secret, pin, err := ParsePinnedSecret(kind.encode(payload))
		if err == nil && NewKeyring(secret).Satisfies(pin) {
			t.Error("a keyring without a list satisfies the pin")
		}
	})
}
