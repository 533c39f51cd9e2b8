package core

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// lastJob returns the job that was last submitted at a node.
func (w *concert) lastJob(home PeerID) *job {
	return w.nodes[home].allJobs[len(w.nodes[home].allJobs)-1]
}

// runsByJob counts the runs of each job on some nodes.
func (w *concert) runsByJob(nodes ...PeerID) map[JobID]int {
	n := make(map[JobID]int)
	for _, id := range nodes {
		for _, r := range w.runs[id] {
			n[r.Piece.Job]++
		}
	}
	return n
}

// rotate ends the oldest run of a thief n times, a second apart, and repeats the news of the home nodes' surplus.
func (w *concert) rotate(thief PeerID, n int, homes ...PeerID) {
	for range n {
		for _, h := range homes {
			w.step(thief, Candidates{[]Candidate{{Peer: h, Surplus: time.Hour, Home: true}}})
		}
		w.pass(time.Second)
		r := w.runs[thief][0]
		w.runs[thief] = w.runs[thief][1:]
		w.step(thief, Finished{Piece: r.Piece, State: task.Done, Ran: time.Duration(w.nodes[thief].cores) * time.Second})
		w.settle()
	}
}

// runningOn makes a home node without cores whose only job runs on all cores of a thief.
func runningOn(t *testing.T, cores int, terms Terms, shares ...task.Share) (*concert, *job) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": cores})
	cfg := w.nodes["home"].cfg
	cfg.Shares = shares
	w.nodes["home"] = New(cfg, w.now)
	terms.Estimate = time.Minute
	w.submit("home", 1000, terms)
	w.know("thief", "home", 0, time.Hour)
	w.pass(time.Second)
	if j := w.lastJob("home"); j.outstanding != uint64(cores) {
		t.Fatalf("the job holds %d of %d cores", j.outstanding, cores)
	}
	return w, w.lastJob("home")
}

func TestTheLeastServedJobIsGrantedFirst(t *testing.T) {
	w, first := runningOn(t, 8, Terms{})
	w.submit("home", 1000, Terms{Nice: 5})
	w.rotate("thief", 24)
	if got := w.runsByJob("thief"); got[first.id] != 6 || got[w.lastJob("home").id] != 2 {
		t.Errorf("jobs of nice 0 and 5 hold %v, want 6 and 2 cores", got)
	}
}

func TestAThiefWorksForTheHomeNodeThatIsBehind(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"first": 0, "second": 0, "thief": 8})
	w.submit("first", 100000, Terms{Estimate: 8 * time.Second})
	w.know("thief", "first", 0, time.Hour)
	w.pass(time.Second)
	w.submit("second", 100, Terms{Estimate: 8 * time.Second})
	w.rotate("thief", 24, "first", "second")
	if got := w.runsByJob("thief")[w.lastJob("second").id]; got < 3 || got > 5 {
		t.Errorf("the second home node holds %d of 8 cores", got)
	}
}

func TestAConditionalOfferIsCheckedAgainstTheCurrentService(t *testing.T) {
	w, _ := runningOn(t, 4, Terms{})
	c := w.nodes["home"]
	for _, test := range []struct {
		limit   float64
		granted bool
	}{{3, false}, {4, false}, {4.5, false}, {5, true}} {
		sources, _, _ := c.surplus()
		below, lowest := c.orderSources(sources, encodeService(test.limit))
		if len(below) > 0 != test.granted || !test.granted && lowest != encodeService(4.5) {
			t.Errorf("with 4 cores and a limit of %v: %d sources, and the refusal reports %v", test.limit, len(below), lowest.cores())
		}
	}
}

func TestAHomeNodeWeighsAsMuchAsItsHeaviestJob(t *testing.T) {
	w, j := runningOn(t, 4, Terms{Nice: 5})
	c := w.nodes["home"]
	check := func(when string, want float64) {
		t.Helper()
		if got := c.totalWeight().value(); math.Abs(got-want) > 0.002 || math.Abs(c.tenantService(j).cores()-4/want) > 0.01 {
			t.Errorf("%s: weight %v and service %v, want weight %v", when, got, c.tenantService(j).cores(), want)
		}
	}
	check("nice 5 alone", 335.0/1024)
	w.step("home", Submit{Ref: 2, N: 1, Terms: Terms{Name: "g", Kind: task.KindFunc, Nice: -10}})
	check("beside a waiting job of nice -10", 1)
	w.step("home", CancelJob{w.lastJob("home").id})
	check("after that job was cancelled", 335.0/1024)
}

func TestADeclaredTenantCountsItsCoresAtOtherHomeNodes(t *testing.T) {
	w, j := runningOn(t, 4, Terms{As: "lab/vision"}, task.Share{Tenant: "lab", Weight: 2})
	c := w.nodes["home"]
	uses := c.Uses()
	if len(uses) != 1 || uses[0].Held != task.Count(4) {
		t.Fatalf("load news says %+v, want 4 cores", uses)
	}
	at := func(home PeerID, cores int) HomeUse {
		return HomeUse{home, Use{Ceiling: uses[0].Ceiling, Held: task.Count(cores)}}
	}
	for _, test := range []struct {
		name   string
		others []HomeUse
		cores  float64
	}{
		{"a smaller job elsewhere counts in full", []HomeUse{at("a", 1)}, 5},
		{"larger jobs count like this one", []HomeUse{at("a", 4), at("b", 100)}, 12},
		{"this node's own news and other tenants do not count", []HomeUse{at("home", 4), {"a", Use{Ceiling: 1, Held: task.One}}}, 4},
	} {
		w.step("home", UsedElsewhere{test.others})
		if got := c.tenantService(j); got != encodeService(test.cores/2) {
			t.Errorf("%s: the service is %v, want %v", test.name, got.cores(), test.cores/2)
		}
	}
	if w, _ := runningOn(t, 4, Terms{As: "lab"}); len(w.nodes["home"].Uses()) > 0 {
		t.Error("a tenant that is not declared appears in load news")
	}
}

func TestLongTasksAreNotPrefetchedWhileJobsCompete(t *testing.T) {
	for jobs, wantPrefetch := range map[int]bool{1: true, 2: false} {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 4})
		for range jobs {
			w.submit("home", 1000, Terms{Estimate: time.Second})
		}
		w.know("thief", "home", 0, time.Hour)
		prefetched := uint64(0)
		for range 8 {
			w.pass(time.Second)
			r := w.runs["thief"][0]
			w.runs["thief"] = w.runs["thief"][1:]
			w.step("thief", Finished{Piece: r.Piece, State: task.Done, Ran: time.Second})
			w.settle()
			prefetched = max(prefetched, w.nodes["thief"].uplinks["home"].unstartedTasks())
		}
		if prefetched > 0 != wantPrefetch {
			t.Errorf("with %d jobs, up to %d tasks wait at the thief", jobs, prefetched)
		}
	}
}

func TestServiceIgnoresJobsThatOnlyWait(t *testing.T) {
	w, j := runningOn(t, 2, Terms{})
	for range 50 {
		w.submit("home", 1, Terms{Estimate: time.Minute, Where: Where{On: []PeerID{"absent"}}})
	}
	w.pass(2 * time.Second)
	if n := len(j.usage.account.jobsWithCores); n != 1 {
		t.Errorf("each acknowledgement visits %d jobs, and only one holds cores", n)
	}
}

func TestAnEarlierReleaseGetsFewConditionalOffers(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"new": 0, "old": 0, "thief": 4})
	w.alter = func(f *flight) { // "old" neither reads nor writes the appended fields
		switch m := f.frame.Msg.(type) {
		case Offer:
			if f.to == "old" {
				m.Below = 0
			}
			f.frame.Msg = m
		case Grant:
			if f.from == "old" {
				m.Service = 0
			}
			f.frame.Msg = m
		case Ack:
			if f.from == "old" {
				m.Service = 0
			}
			f.frame.Msg = m
		}
	}
	w.submit("new", 1000, Terms{Estimate: 4 * time.Second})
	w.know("thief", "new", 0, time.Hour)
	w.pass(time.Second)
	w.submit("old", 1000, Terms{Estimate: 4 * time.Second})
	w.rotate("thief", 30, "new", "old")
	offers := messages[Offer](w, "thief", "old")
	conditional := len(slices.DeleteFunc(slices.Clone(offers), func(o Offer) bool { return o.Below == 0 }))
	if conditional > 3 || len(offers) < 5 || len(messages[Grant](w, "new", "thief")) < 10 {
		t.Errorf("the earlier release got %d offers in 30 s, %d of them conditional; the other home node granted %d times",
			len(offers), conditional, len(messages[Grant](w, "new", "thief")))
	}
}

// inRacks returns a node of a cluster of 100 members, in which n00 to n19 are its neighbours.
func inRacks(t *testing.T) *Core {
	w := newConcert(t, map[PeerID]int{"n00": 4})
	var list []Member
	for k := range 100 {
		list = append(list, Member{Peer: PeerID(fmt.Sprintf("n%02d", k)), Level: uint8(1 + min(1, k/20)), Cores: 4})
	}
	w.step("n00", Members{list})
	return w.nodes["n00"]
}

func TestDistantHomeNodesAreTriedRarely(t *testing.T) {
	c := inRacks(t)
	homes := []Candidate{{Peer: "n01", Level: 1, Surplus: time.Hour, Home: true}}
	for k := range 29 {
		homes = append(homes, Candidate{Peer: PeerID(fmt.Sprint("n", 50+k)), Level: 2, Surplus: time.Hour, Home: true})
	}
	c.thief.updateVictims(c.now, homes)
	tried := make(map[PeerID]int)
	for end := c.now + 100*time.Second; c.now < end; c.now += 10 * time.Millisecond {
		if p, limit := c.thief.leastServedHome(&c.peerSelector, homes[0], encodeService(8)); limit > 0 {
			tried[p]++
			c.thief.requestSentAt = c.now
			c.thief.handleServiceLimitDecline(&c.peerSelector, p, encodeService(8))
		}
	}
	if len(tried) != 2 {
		t.Errorf("%d of 29 distant home nodes were tried in 100 s, want one each minute", len(tried))
	}
	for p, n := range tried {
		if n > 15 {
			t.Errorf("%s always declines and was tried %d times in 100 s", p, n)
		}
	}
}

func TestOnlyLargeJobsInviteAcrossRacks(t *testing.T) {
	for tasks, want := range map[uint64][2]int{30: {19, 0}, 100000: {1, maxCatchUpInvitations - 19}} {
		c := inRacks(t)
		j := c.addJob(JobID{c.cfg.ID, 1}, Terms{Kind: task.KindFunc})
		c.appendTasks(j, tasks)
		near, far := 0, 0
		for _, p := range c.catchUpInvitees(j, maxCatchUpInvitations, c.inviteePoolSize(j)) {
			if p < "n20" {
				near++
			} else {
				far++
			}
		}
		if near < want[0] || far < want[1] || want[1] == 0 && far > 0 {
			t.Errorf("a job of %d tasks invites %d neighbours and %d distant members", tasks, near, far)
		}
	}
}

func TestFairSharesFollowWeightsAndDemands(t *testing.T) {
	c := inRacks(t) // 400 cores
	add := func(seq, tasks uint64, nice int8) {
		c.appendTasks(c.addJob(JobID{c.cfg.ID, seq}, Terms{Kind: task.KindFunc, Nice: nice}), tasks)
	}
	add(1, 1000, 0)
	add(2, 10, 0)
	rival := func(p PeerID, surplus time.Duration, cores float64, weight Weight) {
		c.thief.updateVictims(c.now, []Candidate{{Peer: p, Surplus: surplus, Home: true}})
		c.thief.recordService(c.now, p, encodeService(cores/weight.value()))
		c.thief.recordWeight(p, weight)
	}
	rival("n01", time.Hour, 500, 3000) // more cores than there are, since commands run beside others
	rival("n02", 0, 40, 0)             // it wants no more than it holds
	want := []JobShare{{Job: JobID{"n00", 1}, Fair: 80, BehindHome: "n01"}, {Job: JobID{"n00", 2}, Fair: 10, BehindHome: "n01"}}
	if got := c.JobShares(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// TestTwoWaitingJobsOfOneHomeNodeNameEachOther checks that the job that is further ahead has a competitor too.
func TestTwoWaitingJobsOfOneHomeNodeNameEachOther(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 3})
	for range 2 {
		w.submit("node", 100, Terms{Kind: task.KindProc})
	}
	w.pass(10 * time.Second)
	if s := w.nodes["node"].JobShares(); len(s) != 2 || s[0].BehindJob != s[1].Job || s[1].BehindJob != s[0].Job {
		t.Errorf("got %+v", s)
	}
}

// TestAThiefDividesItsRequestsBetweenEarlierReleases checks that a thief does not starve the smaller of two jobs whose
// home nodes report no service, and that it still prefers the larger of two sources of one job.
func TestAThiefDividesItsRequestsBetweenEarlierReleases(t *testing.T) {
	for _, c := range []struct {
		homeOfSmall PeerID
		least, most int
	}{{"small", 35, 65}, {"large", 0, 0}} {
		w := newConcert(t, map[PeerID]int{"thief": 0})
		w.know("thief", "large", 1, time.Hour)
		w.know("thief", "small", 1, time.Minute)
		thief := w.nodes["thief"]
		for peer, home := range map[PeerID]PeerID{"large": "large", "small": c.homeOfSmall} {
			thief.thief.recordGrantWithoutService(peer, &Grant{Parts: []Part{{Piece: Piece{Job: JobID{Home: home}}}}})
		}
		small := 0
		for range 100 {
			if b, _ := thief.thief.pickVictim(&thief.peerSelector); b.Peer == "small" {
				small++
			}
		}
		if small < c.least || small > c.most {
			t.Errorf("with a job of %s, the smaller source gets %d of 100 requests, want %d to %d", c.homeOfSmall, small, c.least, c.most)
		}
	}
}
