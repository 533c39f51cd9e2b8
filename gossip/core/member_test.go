package core

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// alone returns a machine without peers; its index is 0.
func alone(t testing.TB) *Machine {
	return newWorld(t, 1, 1).nodes[0].m
}

func seen(i int, incarnation, sequence uint64, content byte) MemberSeen {
	return MemberSeen{ID: idOf(i), State: Alive, Tag: Tag{Incarnation: incarnation, Sequence: sequence, Hash: Hash{content}}}
}

// effectsOf returns those of type E.
func effectsOf[E Effect](all []Effect) (some []E) {
	for _, e := range all {
		if f, ok := e.(E); ok {
			some = append(some, f)
		}
	}
	return some
}

func TestOldTagsAreRefused(t *testing.T) {
	for _, test := range []struct {
		name         string
		first, then  MemberSeen
		taken        bool
		rolled, fork uint64
	}{
		{"the same again", seen(1, 2, 2, 1), seen(1, 2, 2, 1), true, 0, 0},
		{"a next sequence", seen(1, 2, 2, 1), seen(1, 2, 3, 2), true, 0, 0},
		{"a next incarnation with a new sequence", seen(1, 2, 9, 1), seen(1, 3, 1, 2), true, 0, 0},
		{"a lower sequence", seen(1, 2, 2, 1), seen(1, 2, 1, 2), false, 1, 0},
		{"an older incarnation with a high sequence", seen(1, 2, 2, 1), seen(1, 1, 99, 2), false, 1, 0},
		{"around the end", seen(1, 2, 1<<64-1, 1), seen(1, 2, 0, 2), false, 1, 0},
		{"another record in its place", seen(1, 2, 2, 1), seen(1, 2, 2, 2), false, 0, 1},
	} {
		m := alone(t)
		m.Step(0, test.first)
		m.Step(time.Second, test.then)
		got, _ := m.Member(idOf(1))
		want := test.first.Tag
		if test.taken {
			want = test.then.Tag
		}
		s := m.Stats()
		if got.Tag != want || s.TagsRolledBack != test.rolled || s.TagsForked != test.fork {
			t.Errorf("rollback: %s: tag (%d, %d), rolled back %d, forked %d", test.name, got.Tag.Incarnation, got.Tag.Sequence, s.TagsRolledBack, s.TagsForked)
		}
		if err := Follow(test.first.Tag, test.then.Tag); (err == nil) != test.taken {
			t.Errorf("rollback: %s: Follow says %v", test.name, err)
		}
		invariants(t, m)
	}
}

func TestPresentMembersOmitThoseThatAreGone(t *testing.T) {
	m := alone(t)
	for i := 1; i <= 4; i++ {
		m.Step(0, seen(i, 1, 1, 1))
	}
	m.Step(0, MemberGone{idOf(1), Left})
	m.Step(0, MemberGone{idOf(2), Failed})
	m.Step(0, MemberGone{idOf(3), Failed})
	m.Step(0, seen(3, 2, 1, 2))
	var got []ID
	for _, member := range m.PresentMembers() {
		got = append(got, member.ID)
	}
	slices.Sort(got)
	if want := []ID{idOf(0), idOf(3), idOf(4)}; !slices.Equal(got, want) {
		t.Errorf("got %q, want this node, the member that has returned and the one that never left: %q", got, want)
	}
}

// TestGoneMembersKeepTheirTag: an old tag is refused after its member has left, too.
func TestGoneMembersKeepTheirTag(t *testing.T) {
	m := alone(t)
	m.Step(0, seen(1, 2, 2, 1))
	m.Step(0, MemberGone{idOf(1), Left})
	m.Step(0, seen(1, 1, 9, 2))
	if got, _ := m.Member(idOf(1)); got.State != Left || m.Stats().TagsRolledBack != 1 {
		t.Errorf("rollback: a member that left came back as %v with an old tag", got.State)
	}
	m.Step(0, seen(1, 3, 1, 2))
	if got, _ := m.Member(idOf(1)); got.State != Alive {
		t.Errorf("a member that was started again is %v", got.State)
	}
	m.Step(0, MemberForgotten{idOf(1)})
	if _, ok := m.Member(idOf(1)); ok {
		t.Error("a forgotten member is still there")
	}
	invariants(t, m)
}

func TestMembersAreBounded(t *testing.T) {
	m := alone(t)
	for i := range MaxMembers + 100 {
		m.Step(0, seen(i+1, 1, 1, 1))
	}
	if n := len(m.Members()); n != MaxMembers+1 || m.Stats().MembersRefused != 100 {
		t.Errorf("bound: %d members, %d refused", n, m.Stats().MembersRefused)
	}
	for i := range MaxMembers / 2 {
		m.Step(0, MemberGone{idOf(i + 1), Failed})
	}
	if n := len(m.roster.departed); n != MaxGone {
		t.Errorf("bound: %d gone members are remembered, want %d", n, MaxGone)
	}
	invariants(t, m)
}

// TestIncarnationThatWasLost: a data directory from a backup must not make a node
// invisible.
func TestIncarnationThatWasLost(t *testing.T) {
	m := alone(t)
	mine := func(incarnation, sequence uint64) MemberSeen {
		return MemberSeen{ID: idOf(0), State: Alive, Tag: Tag{Incarnation: incarnation, Sequence: sequence}}
	}
	own, _ := m.Own()
	if got := effectsOf[RaiseIncarnation](m.Step(0, MemberSeen{ID: idOf(0), State: Alive, Tag: own})); len(got) != 0 {
		t.Errorf("incarnation: raised for its own tag: %v", got)
	}
	if got := effectsOf[RaiseIncarnation](m.Step(0, mine(7, 3))); len(got) != 1 || got[0].Above != 7 {
		t.Errorf("incarnation: seen with 7, raised: %v", got)
	}
	if got := effectsOf[RaiseIncarnation](m.Step(0, mine(7, 3))); len(got) != 0 {
		t.Errorf("incarnation: raised twice: %v", got)
	}
	got := effectsOf[Announce](m.Step(0, IncarnationRaised{8}))
	if len(got) != 1 || got[0].Tag.Incarnation != 8 || HashOf(got[0].Encoded) != got[0].Tag.Hash {
		t.Errorf("incarnation: raised to 8, announced %+v", got)
	}
	if tag, _ := m.Own(); tag.Incarnation != 8 || tag.Sequence != 1 {
		t.Errorf("incarnation: own tag is (%d, %d)", tag.Incarnation, tag.Sequence)
	}
	invariants(t, m)
}

func TestAnnouncementsAreRare(t *testing.T) {
	m := alone(t)
	named := func(s string) RecordChanged { r := recordOf(0, 0); r.Name = s; return RecordChanged{r} }
	if got := effectsOf[Announce](m.Step(time.Second, named("a"))); len(got) != 1 || got[0].Tag.Sequence != 2 {
		t.Fatalf("the first change was announced as %+v", got)
	}
	announced := 0
	for at := 2 * time.Second; at < 62*time.Second; at += 100 * time.Millisecond {
		announced += len(effectsOf[Announce](m.Step(at, named(fmt.Sprint(at)))))
	}
	if announced > 12 || announced < 10 {
		t.Errorf("announced: %d times in a minute of changes", announced)
	}
	m.Step(5*time.Minute, named("b"))
	m.Step(5*time.Minute+time.Second, named("c"))
	m.Step(5*time.Minute+2*time.Second, named("b"))
	if wake := m.self.announceAt; wake != Never {
		t.Errorf("announced: a change that was taken back is due at %v", wake)
	}
	broken := recordOf(0, 0)
	broken.Addrs = make([]string, MaxAddrs+1)
	if m.CheckOwn(broken) == nil || len(effectsOf[Announce](m.Step(time.Hour, RecordChanged{broken}))) > 0 {
		t.Error("announced: a record beyond its limits")
	}
}

// TestRecordsReachEveryMember: a burst join, and then a change at one node.
func TestRecordsReachEveryMember(t *testing.T) {
	const n = 60
	w := newWorld(t, n, 5)
	missing := func() (all int) {
		for _, x := range w.nodes {
			for _, y := range w.nodes {
				if p, _ := x.m.Member(y.m.self.id); p.Record == nil || HashOf(must(p.Record.Encode())) != y.m.self.tag.Hash {
					all++
				}
			}
		}
		return all
	}
	w.meet()
	w.run(5 * time.Second)
	if got := missing(); got > 0 {
		t.Errorf("records: %d of %d pairs lack one 5 s after a burst join", got, n*n)
	}
	fetches, asked := 0, 0
	for _, x := range w.nodes {
		fetches += x.fetches
		asked += len(x.asked)
	}
	t.Logf("a burst join of %d: %.1f fetches per node, from %.1f different peers", n, float64(fetches)/n, float64(asked)/n)
	if asked > n*n/4 {
		t.Errorf("fetch: each node asked %d of %d others, one by one", asked/n, n-1)
	}
	r := recordOf(3, 0)
	r.Name = "renamed"
	before := w.nodes[3].m.Stats().Announcements
	w.nodes[3].step(RecordChanged{r})
	tag, _ := w.nodes[3].m.Own()
	asks := 0
	for _, x := range w.nodes {
		asks -= x.fetches
		if x.i != 3 {
			x.step(MemberSeen{ID: idOf(3), State: Alive, Tag: tag})
		}
	}
	w.run(6 * time.Second)
	for _, x := range w.nodes {
		asks += x.fetches
		invariants(t, x.m)
	}
	if got := missing(); got > 0 || w.nodes[3].m.Stats().Announcements != before+1 {
		t.Errorf("records: %d nodes lack the new one after 6 s", got)
	}
	t.Logf("%d fetches for one changed record at %d nodes", asks, n)
}

// TestANewMemberIsAskedItself in a small cluster, and not the peer that had the last record: it cannot have this one yet.
func TestANewMemberIsAskedItself(t *testing.T) {
	w := newWorld(t, meanFetchersFromOrigin-1, 5)
	for _, y := range w.nodes[1:] {
		tag, _ := y.m.Own()
		w.nodes[0].step(MemberSeen{ID: y.m.self.id, State: Alive, Tag: tag})
		w.run(2 * FetchDelay)
		if p, _ := w.nodes[0].m.Member(y.m.self.id); p.Record == nil {
			t.Fatalf("fetch: no record of member %d after %v", y.i, 2*FetchDelay)
		}
	}
}

func must(b []byte, err error) []byte {
	if err != nil {
		panic(err)
	}
	return b
}

// TestRecordsMustBeTheirOwners lists records that are refused.
func TestRecordsMustBeTheirOwners(t *testing.T) {
	own := recordOf(1, 0)
	own.Incarnation, own.Sequence = 4, 1
	good := must(own.Encode())
	other := own
	other.Name = "another"
	stranger := own
	stranger.ID = idOf(9)
	later := own
	later.Sequence = 2
	for _, test := range []struct {
		name    string
		encoded []byte
		tagged  []byte // the record that the tag's hash is of
		taken   bool
	}{
		{"as its tag says", good, good, true},
		{"of another hash", must(other.Encode()), good, false},
		{"of a stranger", must(stranger.Encode()), must(stranger.Encode()), false},
		{"of another position than the tag", must(later.Encode()), must(later.Encode()), false},
		{"no record", []byte{1, 2, 3}, []byte{1, 2, 3}, false},
	} {
		m := alone(t)
		m.Step(0, MemberSeen{ID: idOf(1), State: Alive, Tag: Tag{Incarnation: 4, Sequence: 1, Hash: HashOf(test.tagged)}})
		m.Step(0, RecordArrived{From: idOf(1), Encoded: test.encoded})
		got, _ := m.Member(idOf(1))
		if (got.Record != nil) != test.taken || (m.Stats().RecordsRefused == 0) != test.taken {
			t.Errorf("owner: a record %s: taken %v, want %v", test.name, got.Record != nil, test.taken)
		}
		m.Step(0, RecordArrived{From: idOf(1), Encoded: good})
		if refused := m.Stats().RecordsRefused; test.taken && refused != 1 {
			t.Errorf("owner: a record that is no longer wanted was not refused")
		}
		invariants(t, m)
	}
}

// TestOneFetchAtATime: a peer that does not answer costs a time-out, not more streams.
func TestOneFetchAtATime(t *testing.T) {
	m := alone(t)
	for i := 1; i <= 3*MaxFetch; i++ {
		m.Step(0, seen(i, 1, 1, byte(i)))
	}
	var out, ends int
	for at := time.Duration(0); at < time.Minute; at += 10 * time.Millisecond {
		for _, f := range effectsOf[FetchRecords](m.Step(at, Tick{})) {
			out++
			if len(f.Hashes) > MaxFetch || len(f.Hashes) == 0 {
				t.Errorf("fetch: %d hashes at once", len(f.Hashes))
			}
		}
		ends = int(m.Stats().FetchesFailed)
		if out-ends > 1 {
			t.Fatalf("fetch: %d are out at a time", out-ends)
		}
	}
	if out < 10 || out > 13 {
		t.Errorf("fetch: %d in a minute of silence, want one per %v", out, FetchTimeout)
	}
	invariants(t, m)
}

// TestAHopelessRecordDelaysNoOther: one owner never answers; the record of another still
// arrives within seconds.
func TestAHopelessRecordDelaysNoOther(t *testing.T) {
	m := acquainted(t, 1)
	r := recordOf(2, 0)
	encoded := must(r.Encode())
	asked, appeared := 0, 10*time.Minute
	for now := time.Duration(0); now < appeared+time.Minute; now += 50 * time.Millisecond {
		effects := m.Step(now, Tick{})
		if now == appeared {
			effects = append(effects, m.Step(now, MemberSeen{ID: idOf(2), State: Alive, Tag: Tag{Hash: HashOf(encoded)}})...)
		}
		for _, f := range effectsOf[FetchRecords](effects) {
			asked++
			if f.From == idOf(2) {
				m.Step(now, RecordArrived{From: f.From, Encoded: encoded})
			}
			m.Step(now, FetchEnded{f.From})
		}
		if p, _ := m.Member(idOf(2)); p.Record != nil {
			if now > appeared+5*time.Second {
				t.Errorf("fetch: took %v", now-appeared)
			}
			if asked < 12 || asked > 40 {
				t.Errorf("fetch: asked %d times in ten minutes for a record that no member has", asked)
			}
			return
		}
	}
	t.Errorf("fetch: the second record has not come after a minute")
}
