package core

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"
)

// invariants checks what has to be true after every step.
func invariants(t testing.TB, m *Machine) {
	t.Helper()
	var d digest
	d.toggle(m.self.id, m.self.tag)
	present, near, gone, wanting, cached := 0, 0, 0, 0, 0
	for id, p := range m.roster.byID {
		if p.id != id || m.roster.byShortID[p.shortID] != p {
			t.Errorf("invariant: %q is filed wrongly", id)
		}
		if p.state.Present() {
			present++
			d.toggle(p.id, p.tag)
			if !at(m.roster.present, p.presentIndex, p) {
				t.Errorf("invariant: %q is not where it says", id)
			}
		} else if gone++; !slices.Contains(m.roster.departed, p) || p.missingRecord.isMissing || p.load.hasEntry {
			t.Errorf("invariant: gone %q is wanted, believed or not among the gone", id)
		}
		if p.nearIndex >= 0 {
			near++
			if !at(m.roster.near, p.nearIndex, p) || p.level > LevelRack || !p.state.Present() {
				t.Errorf("invariant: %q is not near", id)
			}
		}
		if p.missingRecord.isMissing {
			wanting++
			if !at(m.fetch.missing, p.missingRecord.index, p) || p.encodedRecord != nil {
				t.Errorf("invariant: %q is wanted wrongly", id)
			}
		}
		cached += len(p.encodedRecord)
	}
	if present != len(m.roster.present) || near != len(m.roster.near) || gone != len(m.roster.departed) || wanting != len(m.fetch.missing) || len(m.roster.byShortID) != len(m.roster.byID) {
		t.Errorf("invariant: lists and members differ: %d %d, %d %d, %d %d, %d %d", present, len(m.roster.present), near, len(m.roster.near), gone, len(m.roster.departed), wanting, len(m.fetch.missing))
	}
	if cached != m.fetch.cachedBytes {
		t.Errorf("invariant: %d bytes are cached, counted %d", cached, m.fetch.cachedBytes)
	}
	if d != m.digest {
		t.Errorf("invariant: the digest is not that of the members")
	}
	if len(m.seeds.all) > MaxSeeds || len(m.roster.byID) > MaxMembers {
		t.Errorf("invariant: %d seeds, %d members", len(m.seeds.all), len(m.roster.byID))
	}
}

// at reports whether p is the i-th of all.
func at(all []*peer, i int, p *peer) bool { return i >= 0 && i < len(all) && all[i] == p }

// play runs a machine through random events, and returns all effects.
func play(t testing.TB, seed uint64, steps int) (all []Effect) {
	m := alone(t)
	r := rand.New(rand.NewPCG(seed, 99))
	now := time.Duration(0)
	for range steps {
		now += time.Duration(r.Int64N(int64(300 * time.Millisecond)))
		i := r.IntN(12)
		var e Event
		switch r.IntN(13) {
		case 0, 1, 2:
			e = MemberSeen{ID: idOf(i), State: State(1 + r.IntN(2)), Tag: Tag{Incarnation: uint64(r.IntN(3)), Sequence: uint64(r.IntN(4)), Hash: Hash{byte(r.IntN(2))}}}
		case 3:
			e = MemberGone{idOf(i), State(3 + r.IntN(2))}
		case 4:
			e = MemberForgotten{idOf(i)}
		case 5:
			e = LoadChanged{[]Load{idle, busy, full}[r.IntN(3)]}
		case 6:
			record := recordOf(0, r.IntN(3))
			e = RecordChanged{record}
		case 7:
			e = FetchEnded{idOf(i)}
		case 8:
			record := recordOf(i, r.IntN(2))
			e = RecordArrived{From: idOf(r.IntN(12)), Encoded: must(record.Encode())}
		case 9, 10:
			d := datagram{digest: m.Digest() + uint64(r.IntN(2))}
			for range 1 + r.IntN(5) {
				d.loadEntries = append(d.loadEntries, Entry{member: shortIDOf(idOf(r.IntN(14))), incarnation: uint16(r.IntN(3)), sequence: r.Uint32(), standing: Standing(r.IntN(3)), age: time.Duration(r.Int64N(int64(40 * time.Second)))})
			}
			e = NewsArrived{From: "", Datagram: d.encode()}
		case 11:
			e = Probed{idOf(i)}
		default:
			e = SeedLearned{Seed{ID: idOf(i), Addrs: []string{"a"}}}
		}
		all = append(all, m.Step(now, e)...)
		if m.NextWake() <= now {
			t.Fatalf("spin: at %v asks for %v (seed %d)", now, m.NextWake(), seed)
		}
		if invariants(t, m); t.Failed() {
			t.Fatalf("after %T (seed %d)", e, seed)
		}
	}
	return all
}

// TestInvariantsHoldWhateverHappens checks that the state of the membership keeps its invariants, whichever events
// arrive.
func TestInvariantsHoldWhateverHappens(t *testing.T) {
	for seed := range uint64(40) {
		play(t, seed, 400)
	}
}

// TestStepsFollowFromTheSeed: without it no failure could be replayed.
func TestStepsFollowFromTheSeed(t *testing.T) {
	if a, b := play(t, 3, 2000), play(t, 3, 2000); !reflect.DeepEqual(a, b) {
		t.Error("replay: two runs of one seed differ")
	}
}
