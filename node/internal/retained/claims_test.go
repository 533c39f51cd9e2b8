package retained

import "testing"

type wantedClaim struct {
	Claim
	name string
}

func (wantedClaim) Wanted() bool { return true }

func TestARestrictedMemberCannotReplaceAClaim(t *testing.T) {
	x := Exchange{State: new(State)}
	first := wantedClaim{name: "input"}
	x.Claim(Receipt{Key: Key{1}}, first)
	x.Claim(Receipt{Key: Key{1}}, wantedClaim{name: "result"})
	if x.claims.findWanted(Key{1}).Claim != first {
		t.Error("trust: a receipt with the key of another result has replaced its claim")
	}
}
