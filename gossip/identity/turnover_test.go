package identity

import (
	"slices"
	"testing"
	"time"
)

// TestMembersOpenWhatOthersSeal: two nodes get a new secret at any two moments less than the time that it takes to spread apart, and each opens at any time
// what the other seals.
func TestMembersOpenWhatOthersSeal(t *testing.T) {
	old := NewKeyring(known(1))
	r, err := old.Rotate(operator, known(2), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	next, err := old.Adopt(r, known(2))
	if err != nil {
		t.Fatal(err)
	}
	const step = secretSpreadDelay / 10
	for late := time.Duration(0); late < secretSpreadDelay; late += step {
		a, b := NewTurnover(old, noon), NewTurnover(old, noon)
		for now := time.Duration(0); now < 4*secretSpreadDelay; now += step {
			if now == step {
				a.Take(next, false, noon.Add(now))
			}
			if now == step+late {
				b.Take(next, false, noon.Add(now))
			}
			x, _ := a.Keys(noon.Add(now))
			y, _ := b.Keys(noon.Add(now))
			if !opens(x, y.Sealing) || !opens(y, x.Sealing) {
				t.Fatalf("%v after the one and %v after the other got the secret, they do not understand each other", now-step, now-step-late)
			}
		}
		if k, more := a.Keys(noon.Add(4 * secretSpreadDelay)); more != 0 || k.Sealing != known(2) || opens(k, known(1)) {
			t.Fatal("the old secret still opens messages")
		}
	}
	back := NewTurnover(old, noon)
	if back.Take(next, true, noon); !back.Settled() {
		t.Error("a member that comes back later seals with a secret that the others have dropped")
	}
}

func opens(k Keys, s Secret) bool { return k.Sealing == s || slices.Contains(k.Opening, s) }
