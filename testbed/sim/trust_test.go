package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// TestRestrictedMembersCannotCommand changes the list of trusted members while jobs run and the network splits. One node
// ignores all lists, and grants its commands even to peers that have offered only to run functions.
func TestRestrictedMembersCannotCommand(t *testing.T) {
	var totals trustCounts
	for k := range uint64(*flagSeeds) {
		if why := playTrust(*flagFrom+k, &totals); why != "" {
			t.Fatalf("seed %d (repeat it with -from %[1]d -seeds 1): %s", *flagFrom+k, why)
		}
	}
	t.Logf("%d seeds: %+v", *flagSeeds, totals)
}

// trustCounts shows how often the checks had something to judge.
type trustCounts struct{ forbiddenGrantsSent, grantsWithConsent, remoteStartsWithList int }

// A trustLab is a lab in which each node has its own version of the list.
type trustLab struct {
	*lab
	counts   *trustCounts
	lists    [][]core.PeerID // the versions; the first stands for no list
	versions []int           // by node
	sides    uint64          // a bit for each node; frames between different sides are lost
}

const rogueNode = 0

func playTrust(seed uint64, counts *trustCounts) (violation string) {
	configs := make([]core.Config, 3+seed%3)
	for k := range configs {
		configs[k] = core.Config{Cores: 1, Kinds: []task.Kind{task.KindProc, task.KindFunc}, Key: [32]byte{byte(k)}, Crowd: int(seed / 3 % 2)}
	}
	l := &trustLab{lab: newLab(seed, configs...), counts: counts, lists: [][]core.PeerID{nil}, versions: make([]int, len(configs))}
	for k, n := range l.nodes {
		n.engine = func(e core.Effect) bool { return l.inspect(k, e) }
	}
	const turbulence = 6 * time.Second
	sometime := func(action func()) { l.after(time.Duration(l.rng.Int64N(int64(turbulence))), action) }
	for range 3 {
		sometime(l.signList)
		sometime(func() { l.sides = l.rng.Uint64() & l.rng.Uint64() })
		sometime(func() {
			job := labJob{home: l.rng.IntN(len(l.nodes)), tasks: 4 + l.rng.Uint64N(16), length: time.Second >> l.rng.IntN(4)}
			job.terms.Where.AllowRestricted, job.terms.Idempotent = l.rng.IntN(2) == 0, l.rng.IntN(2) == 0
			l.submit(job)
		})
	}
	l.spreadLists()
	l.pass(turbulence)
	l.sides = 0
	for l.violation == "" && slices.ContainsFunc(l.jobs, isUnfinished) {
		if l.now > 5*time.Minute {
			l.fail("stall: a job has not finished")
		}
		l.pass(time.Second)
	}
	return l.violation
}

func isUnfinished(j *labJob) bool { return uint64(len(j.outcomes)) < j.tasks }

// signList gives a new list to one node.
func (l *trustLab) signList() {
	var trusted []core.PeerID
	for k, n := range l.nodes {
		if k != rogueNode && l.rng.IntN(3) > 0 {
			trusted = append(trusted, n.config.ID)
		}
	}
	l.lists = append(l.lists, trusted)
	l.deliverList(1+l.rng.IntN(len(l.nodes)-1), len(l.lists)-1)
}

func (l *trustLab) deliverList(node, version int) {
	if node != rogueNode && version > l.versions[node] {
		l.versions[node] = version
		l.step(l.nodes[node], core.Trust{HasList: true, Trusted: l.lists[version]})
	}
}

func (l *trustLab) spreadLists() {
	l.after(50*time.Millisecond, l.spreadLists)
	if from, to := l.rng.IntN(len(l.nodes)), l.rng.IntN(len(l.nodes)); !l.isCut(from, to) {
		l.deliverList(to, l.versions[from])
	}
}

func (l *trustLab) isCut(a, b int) bool { return l.sides>>a&1 != l.sides>>b&1 }

// restricts reports whether a node's list leaves a member out.
func (l *trustLab) restricts(node int, member core.PeerID) bool {
	return l.versions[node] > 0 && !slices.Contains(l.lists[l.versions[node]], member)
}

// inspect checks an effect of a node, and reports whether it has been dealt with.
func (l *trustLab) inspect(node int, effect core.Effect) bool {
	switch e := effect.(type) {
	case core.Run:
		if e.From == "" || l.versions[node] == 0 {
			break
		}
		l.counts.remoteStartsWithList++
		if l.restricts(node, e.From) || l.restricts(node, e.Piece.Job.Home) {
			l.fail("trust: n%d starts %v, which it has from %s", node, e.Piece, e.From)
		}
	case core.Send:
		grant, _ := e.Frame.Msg.(core.Grant)
		for k := range grant.Parts {
			l.inspectPart(node, e.To, &grant.Parts[k])
		}
		if l.isCut(node, int(nodeIndex(e.To))) {
			return true
		}
		if offer, ok := e.Frame.Msg.(core.Offer); ok && nodeIndex(e.To) == rogueNode {
			offer.Kinds = l.nodes[node].config.Kinds
			e.Frame.Msg = offer
			l.apply(l.nodes[node], e)
			return true
		}
	}
	return false
}

func (l *trustLab) inspectPart(node int, to core.PeerID, part *core.Part) {
	if receiver := int(nodeIndex(to)); l.restricts(receiver, part.Job.Home) || l.restricts(receiver, l.nodes[node].config.ID) {
		l.counts.forbiddenGrantsSent++
	}
	if !l.restricts(node, to) {
		return
	}
	l.counts.grantsWithConsent++
	if !l.job(part.Job).terms.Where.AllowRestricted {
		l.fail("trust: n%d grants %v to %s without consent", node, part.Piece, to)
	}
}
