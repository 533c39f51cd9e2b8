package core

import (
	"testing"
	"time"
)

// member returns the encoded record of member i, and the event that announces its tag.
func member(i int) ([]byte, MemberSeen) {
	encoded := must(new(recordOf(i, 0)).Encode())
	return encoded, MemberSeen{ID: idOf(i), State: Alive, Tag: Tag{Hash: HashOf(encoded)}}
}

// during lets a second pass from a time on, and returns the effects.
func during(m *Machine, from time.Duration) (effects []Effect) {
	for now := from; now < from+time.Second; now += 10 * time.Millisecond {
		effects = append(effects, m.Step(now, Tick{})...)
	}
	return effects
}

func TestAnIntroducedRecordIsNotFetched(t *testing.T) {
	encoded, tag := member(1)
	for name, events := range map[string][]Event{
		"tag first":    {tag, Introduced{encoded}},
		"record first": {Introduced{encoded}, tag},
	} {
		m := alone(t)
		for _, e := range events {
			m.Step(0, e)
		}
		effects := during(m, 0)
		if p, _ := m.Member(idOf(1)); p.Record == nil || len(effectsOf[FetchRecords](effects))+len(effectsOf[Introduce](effects)) > 0 {
			t.Errorf("%s: the record is %v and the effects are %v, want a record, no fetch and no introduction", name, p.Record, effects)
		}
		invariants(t, m)
	}
}

func TestAnIntroducedRecordNeedsItsTag(t *testing.T) {
	m := alone(t)
	_, tag := member(1)
	m.Step(0, tag)
	other := recordOf(1, 0)
	other.Name = "another"
	m.Step(0, Introduced{must(other.Encode())})
	for i := range 2 * maxEarlyRecords {
		encoded, _ := member(2 + i)
		m.Step(0, Introduced{encoded})
	}
	if p, _ := m.Member(idOf(1)); p.Record != nil || m.Present() != 2 || len(m.introductions.earlyRecords) != maxEarlyRecords {
		t.Errorf("record %v, %d members, %d records waiting; want none, 2 and %d", p.Record, m.Present(), len(m.introductions.earlyRecords), maxEarlyRecords)
	}
}

func TestANewcomerIntroducesItselfOnceToEachMember(t *testing.T) {
	const members = 3 * introductionBatchSize
	m := alone(t)
	for i := 1; i <= members; i++ {
		encoded, tag := member(i)
		m.Step(0, tag)
		m.Step(0, RecordArrived{From: idOf(1), Encoded: encoded})
	}
	check := func(when string, introductions []Introduce, announce bool) {
		t.Helper()
		_, own := m.Own()
		receivers := make(map[ID]bool)
		for _, e := range introductions {
			receivers[e.To] = e.Announce == announce && string(e.Encoded) == string(own)
		}
		for i := 1; i <= members; i++ {
			if !receivers[idOf(i)] || len(introductions) != members {
				t.Fatalf("%s: %d introductions for %d members; member %d got the right one: %t", when, len(introductions), members, i, receivers[idOf(i)])
			}
		}
	}
	check("after joining", effectsOf[Introduce](during(m, 0)), true)
	changed := recordOf(0, 0)
	changed.Cores++
	m.Step(time.Second, RecordChanged{changed})
	check("after a change", effectsOf[Introduce](during(m, time.Second)), false)
}

func TestRecordsAreFetchedFromConnectedPeersFirst(t *testing.T) {
	m := alone(t)
	m.connectedPeers = func() []ID { return []ID{idOf(7), idOf(999)} } // the second one is not a member
	for i := 1; i <= 50; i++ {
		_, tag := member(i)
		m.Step(0, tag)
	}
	var asked []ID
	for now := time.Duration(0); now < 8*time.Second; now += 10 * time.Millisecond {
		for _, f := range effectsOf[FetchRecords](m.Step(now, Tick{})) {
			asked = append(asked, f.From)
			m.Step(now, FetchEnded{f.From})
		}
	}
	if len(asked) < 4 || asked[0] != idOf(7) || asked[1] != idOf(7) || asked[2] == idOf(7) && asked[3] == idOf(7) {
		t.Errorf("it asked %q, want the connected member twice and then others", asked)
	}
}

// TestASyncFollowsAWaveOfJoins checks that the syncs that were tried in vain while members kept joining do not delay the
// one that can repair the view afterwards. If that sync does not help either, it is repeated soon, but only once.
func TestASyncFollowsAWaveOfJoins(t *testing.T) {
	const wave = 40 * time.Second
	m := acquainted(t, 1)
	var after []time.Duration
	for i, now := 2, time.Duration(0); now < wave+2*SyncGap; i, now = i+1, now+time.Second/2 {
		if now <= wave {
			m.Step(now, seen(i, 1, 1, 1))
		}
		d := datagram{digest: m.Digest() + 1, loadEntries: []Entry{about(1, uint32(i), 0)}}
		for _, s := range effectsOf[Sync](m.Step(now, NewsArrived{Datagram: d.encode()})) {
			if m.Step(now, SyncEnded(s)); now > wave {
				after = append(after, now-wave)
			}
		}
	}
	if len(after) != 2 || after[0] > SettleTime || after[1] > SettleTime+2*DigestPatience {
		t.Errorf("syncs %v after the last join, want one within %v and one repetition soon after it", after, SettleTime)
	}
}
