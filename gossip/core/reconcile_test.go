package core

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// TestDigestsDoNotDependOnOrder: two nodes with one view have one digest, whatever the order of
// events; and the digests differ as soon as one tag does.
func TestDigestsDoNotDependOnOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 8))
	build := func() *Machine {
		m := alone(t)
		for _, i := range r.Perm(50) {
			m.Step(0, seen(i+1, 1, 1, 1))
			m.Step(0, seen(i+1, 1, uint64(i), 2))
		}
		for _, i := range r.Perm(10) {
			m.Step(0, MemberGone{idOf(i + 1), Failed})
			if i < 5 {
				m.Step(0, MemberForgotten{idOf(i + 1)})
			}
		}
		return m
	}
	a, b := build(), build()
	if a.Digest() != b.Digest() || a.Present() != 41 {
		t.Errorf("digest: two ways to one view: %x, %x", a.Digest(), b.Digest())
	}
	suspect := seen(40, 1, 39, 2)
	suspect.State = Suspect
	if b.Step(0, suspect); a.Digest() != b.Digest() {
		t.Errorf("digest: a suspicion alone makes a difference")
	}
	if b.Step(0, seen(40, 1, 77, 2)); a.Digest() == b.Digest() {
		t.Errorf("digest: another tag makes none")
	}
}

func TestSyncOnlyWhenDifferencesPersist(t *testing.T) {
	m := acquainted(t, 5)
	sequence := uint32(0)
	hear := func(at time.Duration, digest uint64) []Sync {
		sequence++
		d := datagram{digest: digest, loadEntries: []Entry{about(1+int(sequence)%5, sequence, 0)}}
		return effectsOf[Sync](m.Step(at, NewsArrived{Datagram: d.encode()}))
	}
	wrong := m.Digest() + 1
	at := time.Duration(0)
	for range 60 { // most peers agree
		at += time.Second
		digest := wrong
		if at%(3*time.Second) == 0 {
			digest = m.Digest()
		}
		if got := hear(at, digest); len(got) > 0 {
			t.Fatalf("sync: at %v although others agree", at)
		}
	}
	hear(at+time.Second, m.Digest())
	began := at + 2*time.Second
	var syncs []time.Duration
	for at = began; at < began+20*time.Minute; at += time.Second {
		for _, s := range hear(at, wrong) {
			syncs = append(syncs, at-began)
			if p, _ := m.Member(s.With); !p.State.Present() {
				t.Errorf("sync: with %q", s.With)
			}
			m.Step(at, SyncEnded(s))
		}
	}
	if len(syncs) == 0 || syncs[0] != DigestPatience {
		t.Fatalf("sync: every digest differs, syncs at %v, want the first at %v", syncs, DigestPatience)
	}
	for i := 1; i < len(syncs); i++ {
		if gap := syncs[i] - syncs[i-1]; gap < SyncGap*3/4 {
			t.Errorf("sync: %v after the one before", gap)
		}
	}
	if len(syncs) < 4 || len(syncs) > 9 {
		t.Errorf("sync: %d in 20 minutes that do not help, want them to become rare: %v", len(syncs), syncs)
	}
}

// TestSimulatedClustersAgree: a node that missed a member notices and syncs.
func TestSimulatedClustersAgree(t *testing.T) {
	w := quiet(t, 30, 13)
	for _, x := range w.nodes {
		if x.m.Digest() != w.nodes[0].m.Digest() {
			t.Fatalf("digest: node %d has another one", x.i)
		}
	}
	odd := w.nodes[4]
	tag := Tag{Incarnation: 1, Sequence: 1, Hash: Hash{1}}
	for _, x := range w.nodes {
		if x != odd {
			x.step(MemberSeen{ID: idOf(99), State: Suspect, Tag: tag})
			x.step(MemberGone{idOf(99), Left})
			x.step(MemberSeen{ID: idOf(98), State: Alive, Tag: tag})
			x.step(MemberGone{idOf(98), Failed})
			x.step(MemberSeen{ID: idOf(97), State: Alive, Tag: tag})
		}
	}
	w.byID[idOf(97)] = &node{w: w, deaf: true}
	began := w.now
	asked := w.runUntil(time.Minute, func() bool { return len(effectsOf[Sync](odd.seen)) > 0 })
	if !asked || w.now-began > 20*time.Second {
		t.Errorf("sync: the node that missed a member asked after %v: %v", w.now-began, asked)
	}
	others := 0
	for _, x := range w.nodes {
		others += len(effectsOf[Sync](x.seen))
	}
	if others > 1 {
		t.Errorf("sync: %d nodes asked, though one had missed something", others)
	}
}

// TestANodeWithoutAgreementAsks: a node that has restarted and received one member in passing refuses the datagrams of the
// others as strangers'. It soon syncs, without waiting for a long silence.
func TestANodeWithoutAgreementAsks(t *testing.T) {
	m := acquainted(t, 1)
	var at []time.Duration
	for now := time.Second; now < Silence; now += time.Second {
		for _, s := range effectsOf[Sync](m.Step(now, Tick{})) {
			at = append(at, now)
			m.Step(now, SyncEnded(s))
			if len(at) == 2 { // this one helped
				m.Step(now, NewsArrived{Datagram: datagram{digest: m.Digest(), loadEntries: []Entry{about(1, 1, 0)}}.encode()})
			}
		}
	}
	if len(at) != 2 || at[0] > DigestPatience+2*time.Second {
		t.Errorf("it asked at %v, want soon, and until a digest agreed", at)
	}
}

// TestAProbeFromAStrangerStartsASync checks when a node exchanges its member list with a node that it does not list.
func TestAProbeFromAStrangerStartsASync(t *testing.T) {
	// syncs lets a node probe once a second for ten minutes, and returns the times of the syncs, none of which helps.
	syncs := func(m *Machine, prober ID) (at []time.Duration) {
		for now := time.Duration(0); now < 10*time.Minute; now += time.Second {
			for _, s := range effectsOf[Sync](m.Step(now, Probed{By: prober})) {
				if s.With == prober {
					at = append(at, now)
				}
				m.Step(now, SyncEnded(s))
			}
			if m.Present() > 1 {
				d := datagram{digest: m.Digest(), loadEntries: []Entry{about(1, uint32(now/time.Second)+1, 0)}}
				m.Step(now, NewsArrived{Datagram: d.encode()})
			}
		}
		return at
	}
	if at := syncs(alone(t), idOf(9)); len(at) < 3 || len(at) > 10 || at[0] != 0 {
		t.Errorf("a node without members synced at %v, want at once and then at growing intervals", at)
	}
	if at := syncs(acquainted(t, 1), idOf(9)); len(at) == 0 || at[0] != DigestPatience {
		t.Errorf("a node with members synced at %v, want the first sync at %v", at, DigestPatience)
	}
	if at := syncs(acquainted(t, 1), idOf(1)); len(at) != 0 {
		t.Errorf("probes of a member started syncs at %v", at)
	}
	left := acquainted(t, 2)
	left.Step(0, MemberGone{idOf(2), Left})
	if at := syncs(left, idOf(2)); len(at) == 0 {
		t.Error("a node that is listed as having left keeps probing, and no sync starts")
	}
}

// TestNewMembersThatProbeEarlyStartNoSync checks that a steady stream of new members, each of which probes shortly before
// gossip announces it, costs no exchange of member lists.
func TestNewMembersThatProbeEarlyStartNoSync(t *testing.T) {
	m := acquainted(t, 1)
	for i := 2; i < 60; i++ {
		now := time.Duration(i) * time.Second
		m.Step(now, NewsArrived{Datagram: datagram{digest: m.Digest(), loadEntries: []Entry{about(1, uint32(i), 0)}}.encode()})
		m.Step(now, Probed{By: idOf(i)})
		m.Step(now+time.Second/2, seen(i, 1, 1, 1))
	}
	if n := m.Stats().Syncs; n != 0 {
		t.Errorf("%d syncs with members that gossip announced in time", n)
	}
}

// TestSilenceIsAskedAbout: a node with present members that gets no datagram syncs, at
// growing intervals; one that gets some now and then does not.
func TestSilenceIsAskedAbout(t *testing.T) {
	syncs := func(heard bool) (at []time.Duration) {
		m := acquainted(t, 5)
		for now := time.Duration(0); now < 10*time.Minute; now += time.Second {
			effects := effectsOf[Sync](m.Step(now, Tick{}))
			for _, s := range effects {
				at = append(at, now)
				m.Step(now, SyncEnded(s))
			}
			if now == 0 || heard && now%(Silence/2) == 0 {
				d := datagram{digest: m.Digest(), loadEntries: []Entry{about(1, uint32(now/time.Second)+1, 0)}}
				m.Step(now, NewsArrived{Datagram: d.encode()})
			}
		}
		return at
	}
	if at := syncs(true); len(at) != 0 {
		t.Errorf("it asked at %v, and heard all the time", at)
	}
	if at := syncs(false); len(at) < 3 || len(at) > 10 || at[0] < Silence || at[0] > Silence+2*QuietInterval {
		t.Errorf("in ten silent minutes it asked at %v", at)
	}
}

func seed(i int) SeedLearned {
	return SeedLearned{Seed{ID: idOf(i), Addrs: []string{fmt.Sprintf("/ip4/10.0.0.%d/tcp/1", i)}}}
}

// redials lets time pass and returns when seeds were dialled, and which.
func redials(m *Machine, from, to time.Duration) (at []time.Duration, dialled map[ID]int) {
	dialled = make(map[ID]int)
	for now := from; now < to; now += 100 * time.Millisecond {
		for _, r := range effectsOf[Redial](m.Step(now, Tick{})) {
			at = append(at, now)
			for _, s := range r.Seeds {
				dialled[s.ID]++
			}
		}
	}
	return at, dialled
}

func TestLonelyNodesKeepTrying(t *testing.T) {
	m := alone(t)
	if at, _ := redials(m, 0, time.Minute); len(at) > 0 || m.NextWake() != Never {
		t.Fatalf("seeds: dials without a seed at %v", at)
	}
	for i := 1; i <= 5; i++ {
		m.Step(time.Minute, seed(i))
	}
	at, dialled := redials(m, time.Minute, time.Hour)
	if len(at) == 0 || at[0] > time.Minute+2*time.Second {
		t.Fatalf("seeds: the first try comes at %v", at)
	}
	for i := 1; i < len(at); i++ {
		if gap := at[i] - at[i-1]; gap < firstRedialDelayAlone/2 || gap > maxRedialDelayAlone*16/10 {
			t.Errorf("seeds: %v between two tries", gap)
		}
	}
	if len(at) < 50 || len(at) > 80 {
		t.Errorf("seeds: %d tries in an hour", len(at))
	}
	for i := 1; i <= 5; i++ {
		if dialled[idOf(i)] == 0 {
			t.Errorf("seeds: %d is never tried", i)
		}
	}
}

// TestCompanyStillLooksForTheOthers: after a partition both halves have company.
func TestCompanyStillLooksForTheOthers(t *testing.T) {
	m := acquainted(t, 3)
	for i := 1; i <= 5; i++ {
		m.Step(0, seed(i))
	}
	m.Step(0, SeedLearned{Seed{Addrs: []string{"/dns4/seed/tcp/1"}}})
	m.Step(0, MemberGone{idOf(3), Left})
	at, dialled := redials(m, 0, time.Hour)
	if len(at) < 30 || len(at) > 60 {
		t.Errorf("seeds: %d tries in an hour in company", len(at))
	}
	if dialled[idOf(4)] == 0 || dialled[idOf(5)] == 0 || len(dialled) != 2 {
		t.Errorf("seeds: tried %v, want those that are not there and did not leave", dialled)
	}
	m.Step(time.Hour, MemberGone{idOf(1), Failed})
	m.Step(time.Hour, MemberGone{idOf(2), Failed})
	if at, _ := redials(m, time.Hour, time.Hour+time.Minute); len(at) < 4 || at[0] > time.Hour+2*time.Second {
		t.Errorf("seeds: left alone, tries at %v", at)
	}
}

// TestFailedMembersAreSeeds: their records contain their last addresses.
func TestFailedMembersAreSeeds(t *testing.T) {
	m := alone(t)
	r := recordOf(1, 0)
	b := must(r.Encode())
	m.Step(0, MemberSeen{ID: idOf(1), State: Alive, Tag: Tag{Hash: HashOf(b)}})
	m.Step(0, RecordArrived{From: idOf(1), Encoded: b})
	m.Step(0, MemberGone{idOf(1), Failed})
	if _, dialled := redials(m, 0, time.Minute); dialled[idOf(1)] == 0 {
		t.Errorf("seeds: a member that failed is not called back")
	}
}

func TestSeedsAreBounded(t *testing.T) {
	m := alone(t)
	for i := range 3 * MaxSeeds {
		m.Step(0, seed(i%200))
		m.Step(0, SeedLearned{Seed{Addrs: []string{fmt.Sprint(i)}}})
	}
	if n := len(m.seeds.all); n != MaxSeeds {
		t.Errorf("bound: %d seeds", n)
	}
}

func TestCandidatesAreNearestFirst(t *testing.T) {
	m := acquainted(t, 5)
	for i, rtt := range []time.Duration{time.Second, time.Millisecond, 1, time.Millisecond, 1} {
		m.Step(0, Measured{idOf(i + 1), rtt})
	}
	entries := []Entry{about(2, 1, Surplus), about(3, 1, Surplus), about(4, 1, Surplus), about(5, 1, Starved)}
	entries[0].age, entries[2].age = 2*time.Second, time.Second
	own := about(1, 1, Surplus)
	m.Step(0, NewsArrived{Datagram: datagram{loadEntries: append([]Entry{own}, entries...)}.encode()})
	var got []ID
	for _, c := range m.Candidates(Surplus, LevelRemote, 9) {
		got = append(got, c.ID)
	}
	if want := []ID{idOf(3), idOf(4), idOf(2), idOf(1)}; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("candidates: %q, want %q", got, want)
	}
	if c := m.Candidates(Surplus, LevelZone, 2); len(c) != 2 || c[0].Level != LevelRack {
		t.Errorf("candidates: the first two within the zone: %+v", c)
	}
	if c := m.Candidates(Starved, LevelRack, 9); len(c) != 1 || c[0].ID != idOf(5) {
		t.Errorf("candidates: starved: %+v", c)
	}
	if c := m.Candidates(Surplus, LevelRemote, -1); len(c) != 0 {
		t.Errorf("candidates: %+v", c)
	}
}

// The address book lists the members of the last contact first, and then any number of departed members.
func TestALonelyNodeDialsItsFirstSeedInEveryRound(t *testing.T) {
	m := alone(t)
	m.Step(0, seed(1))
	for i := range 10 * MaxSeeds {
		m.Step(0, SeedLearned{Seed{Addrs: []string{fmt.Sprint(i)}}})
	}
	rounds, dialled := redials(m, 0, time.Minute)
	if len(rounds) == 0 || dialled[idOf(1)] != len(rounds) {
		t.Errorf("the first seed was dialled in %d of %d rounds", dialled[idOf(1)], len(rounds))
	}
}

// TestAnOldClusterLooksForTheOtherSideOfAPartition lets 100 members fail for good, and then three more in a partition.
func TestAnOldClusterLooksForTheOtherSideOfAPartition(t *testing.T) {
	const gone, cutOff = 100, 3
	for _, remaining := range []int{0, 2} {
		m := alone(t)
		for i := 1; i <= gone+cutOff+remaining; i++ {
			r := recordOf(i, 0)
			b := must(r.Encode())
			m.Step(0, MemberSeen{ID: idOf(i), State: Alive, Tag: Tag{Hash: HashOf(b)}})
			m.Step(0, RecordArrived{From: idOf(i), Encoded: b})
		}
		for i := 1; i <= gone+cutOff; i++ {
			m.Step(0, MemberGone{idOf(i), Failed})
		}
		rounds, dialled := redials(m, 0, 10*time.Minute)
		found := 0
		for i := gone + 1; i <= gone+cutOff; i++ {
			found += dialled[idOf(i)]
		}
		if len(rounds) == 0 || found < len(rounds) {
			t.Errorf("with %d remaining members, the other side was dialled %d times in %d rounds", remaining, found, len(rounds))
		}
	}
}

func TestOnlyManyLaterFailuresMakeAFailureOld(t *testing.T) {
	m := alone(t)
	fail := func(at time.Duration, first, last int) {
		for i := first; i <= last; i++ {
			m.Step(at, MemberSeen{ID: idOf(i), State: Alive})
			m.Step(at, MemberGone{idOf(i), Failed})
		}
	}
	fail(0, 1, 10)
	fail(30*time.Second, 11, 20)
	fail(time.Hour, 21, 27)
	if m.IsOldFailure(idOf(1)) {
		t.Error("the other side of a partition is given up after a few other failures")
	}
	fail(time.Hour, 28, 28)
	if !m.IsOldFailure(idOf(1)) || m.IsOldFailure(idOf(21)) {
		t.Error("an early failure is not old, or a recent failure is")
	}
}
