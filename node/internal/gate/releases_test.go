package gate

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/base/interop"
	"github.com/filchsched/filch/steal/core"
)

// TestOtherNumbersShareOnlyTheCore uses a peer without a gate, which has the names of release d14b83ee for its streams.
func TestOtherNumbersShareOnlyTheCore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const membership = "tls admit hello packet members record secret relay reserve "
		const wholeCore = membership + "roster api explain control data start-permit files"
		for relation, open := range map[interop.Relation]string{interop.Unknown: wholeCore, interop.Older: wholeCore, interop.TooOld: membership} {
			g, other := connectedPair(t)
			g.setRelation(other.ID(), relation)
			for p := range allowed {
				want := slices.Contains(strings.Fields(open), strings.Split(string(p), "/")[2])
				if in, out := isServed(t, other, g, p), isServed(t, g, other, p); in != want || out != want {
					t.Errorf("%q: %s is served to the peer: %v, and by it: %v", relation, p, in, out)
				}
			}
		}
	})
}

var (
	plain    = core.Terms{Kind: task.KindProc}
	carried  = core.Terms{Kind: task.KindProc, Carries: true}
	inShared = core.Terms{Kind: task.KindProc, Where: core.Where{Dir: &core.Dir{Path: "/data"}}}
	function = core.Terms{Kind: task.KindFunc, Name: "f"}
)

func fullOffer(labels []string) core.Offer {
	return core.Offer{Cores: 1, Kinds: []task.Kind{task.KindProc, task.KindFunc}, Functions: []uint32{core.FunctionHash("f")}, Labels: labels}
}

// takes returns whether the scheduler would grant each of the four kinds of jobs for an offer.
func takes(o core.Offer) (all [4]bool) {
	for i, terms := range []core.Terms{plain, carried, inShared, function} {
		all[i] = o.CannotRunReason("peer", &terms) == cause.None
	}
	return all
}

func receive[M core.Message](g *Gate, from core.PeerID, m M) M {
	return g.Incoming(core.Received{From: from, Frame: core.Frame{Msg: m}}).(core.Received).Frame.Msg.(M)
}

func TestAnOfferDecidesWhichTasksItsNodeGets(t *testing.T) {
	g := New(nil, identity.TrustList{})
	for _, c := range []struct {
		labels []string
		want   [4]bool
	}{
		{interop.OfferLabels(), [4]bool{true, true, true, true}},
		{[]string{"filch.can=carry", "filch.can=withheld-input"}, [4]bool{true}},
		{[]string{"filch.protocol=99"}, [4]bool{true}},
		{[]string{"filch.can=carry", "filch.can=each-node"}, [4]bool{}},
	} {
		if got := takes(receive(g, "peer", fullOffer(c.labels))); got != c.want {
			t.Errorf("an offer with %q takes %v, want %v", c.labels, got, c.want)
		}
	}
}

func TestAHomeNodeWithoutAGateGetsOnlyPlainCommandsDone(t *testing.T) {
	g, id := New(nil, identity.TrustList{}), identity.New().ID()
	home, own := core.PeerID(id.String()), fullOffer(interop.OfferLabels())
	for _, relation := range []interop.Relation{interop.Older, interop.Same} {
		g.setRelation(id, relation)
		isSame := relation == interop.Same
		if offersFunctions := takes(g.Outgoing(home, own))[3]; offersFunctions != isSame {
			t.Errorf("%s: functions are offered: %v", relation, offersFunctions)
		}
		if proof := g.Incoming(core.Proved{Peer: home}).(core.Proved); (proof.Refused == cause.None) != isSame {
			t.Errorf("%s: the proof of a directory is %+v", relation, proof)
		}
		grant := receive(g, home, core.Grant{Parts: []core.Part{{Terms: plain}, {Terms: carried}, {Terms: inShared}, {Terms: function}}})
		for i, part := range grant.Parts {
			if why := own.CannotRunReason("self", &part.Terms); (why == cause.None) != (isSame || i == 0) {
				t.Errorf("%s: the refusal of %+v is %q", relation, part.Terms, why)
			}
		}
	}
}
