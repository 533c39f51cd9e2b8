package core

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

var nonce = [32]byte{1, 2, 3}

// explore answers the Prove effects of a node with the content of the file there; nil: there is none.
func (w *concert) explore(id PeerID, content []byte) (n int) {
	for _, e := range w.did[id] {
		p, ok := e.(Prove)
		if !ok {
			continue
		}
		n++
		ev := Proved{Peer: p.Peer, Job: p.Job}
		if content == nil {
			ev.Refused = cause.Text("no such directory")
		} else {
			ev.MAC = ProveDir(content, p.Job, id)
		}
		w.step(id, ev)
	}
	w.did[id] = nil
	w.settle()
	return n
}

func inDir(t *testing.T) *concert {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.members()
	w.pass(5 * time.Second)
	w.did = make(map[PeerID][]Effect)
	w.submit("home", 20, Terms{Estimate: time.Minute, Where: Where{Dir: &Dir{Path: "/work", File: "proof", Nonce: nonce}}})
	w.settle()
	return w
}

func TestADirectoryIsProvenBeforeAnyGrant(t *testing.T) {
	w := inDir(t)
	if len(messages[Grant](w, "home", "a"))+len(messages[Grant](w, "home", "b")) > 0 {
		t.Fatal("granted without proof")
	}
	if w.explore("a", nonce[:]) != 1 || w.explore("b", nil) != 1 {
		t.Fatalf("not asked once each: %+v", w.did)
	}
	if len(w.runs["a"]) != 1 || len(w.runs["b"]) != 0 {
		t.Fatalf("runs %+v", w.runs)
	}
	home := w.nodes["home"]
	if s := strings.Join(home.Explain(home.allJobs[0].id, 19), "\n"); !strings.Contains(s, cause.NoDir.With("no such directory").String()) {
		t.Errorf("not told:\n%s", s)
	}
	for range 5 {
		w.done("a", time.Millisecond)
		w.pass(time.Second)
	}
	if n := len(messages[Challenge](w, "home", "a")); n != 1 {
		t.Errorf("a peer with a proof was asked %d times", n)
	}
	if len(messages[Grant](w, "home", "b")) > 0 {
		t.Error("granted without proof")
	}
}

// TestARefusedProofIsAskedForAgain: the directory may appear; with back-off.
func TestARefusedProofIsAskedForAgain(t *testing.T) {
	w := inDir(t)
	asked := 0
	for range 60 {
		asked += w.explore("b", nil)
		w.pass(time.Second)
	}
	if asked < 3 || asked > 8 {
		t.Errorf("asked %d times in a minute", asked)
	}
	for range 100 {
		w.explore("b", nonce[:])
		w.pass(time.Second)
	}
	if len(w.runs["b"]) != 1 {
		t.Error("the directory is there now, and nothing is granted")
	}
}

func TestAWrongProofIsNone(t *testing.T) {
	w := inDir(t)
	w.explore("a", []byte("another file"))
	job := w.nodes["home"].allJobs[0].id
	u := w.nodes["b"].uplinks["home"]
	u.send(Proof{Job: job, MAC: ProveDir(nonce[:], job, "a")}) // another peer's proof
	f := w.nodes["b"].effects[len(w.nodes["b"].effects)-1].(Send)
	w.step("home", Received{From: "b", Up: true, Frame: f.Frame})
	w.settle()
	if len(w.runs["a"])+len(w.runs["b"]) > 0 {
		t.Errorf("runs %+v", w.runs)
	}
}

// TestAnUnaskedProofIsNothing: neither a proof ahead of the question nor a flood of them.
func TestAnUnaskedProofIsNothing(t *testing.T) {
	w := inDir(t)
	home := w.nodes["home"]
	for k := range uint64(1000) {
		home.downlinks["a"].handleProof(&Proof{Job: JobID{"home", k}, MAC: ProveDir(nonce[:], JobID{"home", k}, "a")})
	}
	if n := len(home.downlinks["a"].dirProofs); n != 1 {
		t.Errorf("%d proofs are kept", n)
	}
}

// TestTooManyChallengesAreRefused: they cost a look at the disk each.
func TestTooManyChallengesAreRefused(t *testing.T) {
	w := inDir(t)
	a := w.nodes["a"]
	u := a.uplinks["home"]
	a.effects = nil
	for k := range uint64(1000) {
		u.handleChallenge(&Challenge{Job: JobID{"home", k}, Path: "/", File: "x"})
	}
	asks := 0
	for _, e := range a.effects {
		if _, ok := e.(Prove); ok {
			asks++
		}
	}
	if asks >= maxPendingChallenges+1 || len(u.pendingProofs) > maxPendingChallenges {
		t.Errorf("%d looks, %d are remembered", asks, len(u.pendingProofs))
	}
}

// TestAReconnectAsksAgain: a proof lasts one epoch.
func TestAReconnectAsksAgain(t *testing.T) {
	w := inDir(t)
	w.explore("a", nonce[:])
	w.done("a", time.Second)
	w.step("a", Broken{Peer: "home", Up: true, Epoch: w.nodes["a"].uplinks["home"].epoch})
	w.done("a", time.Second)
	w.pass(5 * time.Second)
	w.explore("a", nonce[:])
	w.pass(time.Second)
	if n := len(messages[Challenge](w, "home", "a")); n != 2 {
		t.Errorf("asked %d times", n)
	}
}

// TestManyDirectoriesAreProvenInTurn: a home with more jobs than proofs are kept of does not ask for them round and
// round, and all of them run.
func TestManyDirectoriesAreProvenInTurn(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1})
	w.members()
	w.pass(5 * time.Second)
	w.did = make(map[PeerID][]Effect)
	const jobs = 2 * maxProofsPerPeer
	for k := range jobs {
		w.submit("home", 1, Terms{Estimate: time.Second, Where: Where{Dir: &Dir{Path: fmt.Sprint("/work", k/20), File: "proof", Nonce: nonce}}})
	}
	ran := 0
	for range 3 * jobs {
		w.settle()
		w.explore("a", nonce[:])
		w.pass(100 * time.Millisecond)
		ran += w.done("a", 100*time.Millisecond)
	}
	asked := len(messages[Challenge](w, "home", "a"))
	if ran != jobs || asked > 2*jobs {
		t.Errorf("%d of %d jobs have run, after %d challenges", ran, jobs, asked)
	}
}

// TestARefusalIsOfTheDirectory: jobs of a directory that a peer lacks are not asked for one by one, and do not keep
// jobs of another directory from being asked for.
func TestARefusalIsOfTheDirectory(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1})
	w.members()
	w.pass(5 * time.Second)
	w.did = make(map[PeerID][]Effect)
	for k := range 2 * maxProofsPerPeer {
		dir := &Dir{Path: "/missing", File: "proof", Nonce: nonce}
		if k >= maxProofsPerPeer {
			dir = &Dir{Path: "/work", File: "proof", Nonce: nonce}
		}
		w.submit("home", 1, Terms{Estimate: time.Second, Where: Where{Dir: dir}})
	}
	missing, ran := 0, 0
	for range 100 {
		w.settle()
		for _, e := range w.did["a"] {
			if p, ok := e.(Prove); ok && p.Path == "/missing" {
				missing++
				w.step("a", Proved{Peer: p.Peer, Job: p.Job, Refused: cause.Text("no such directory")})
			} else if ok {
				w.step("a", Proved{Peer: p.Peer, Job: p.Job, MAC: ProveDir(nonce[:], p.Job, "a")})
			}
		}
		w.did["a"] = nil
		w.pass(100 * time.Millisecond)
		ran += w.done("a", 100*time.Millisecond)
	}
	if missing > 20 || ran < 30 {
		t.Errorf("%d challenges for a directory that is missing, %d tasks of the other have run", missing, ran)
	}
}

// TestSilenceAboutADirectoryIsAnAnswerInTheEnd: a task that cannot start at home does not wait for ever for a peer that ran others of its job and says
// nothing any more.
func TestSilenceAboutADirectoryIsAnAnswerInTheEnd(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "a": 1})
	w.members()
	w.pass(5 * time.Second)
	w.did = make(map[PeerID][]Effect)
	w.submit("home", 4, Terms{Kind: task.KindProc, Estimate: time.Minute, Where: Where{Dir: &Dir{Path: "/work", File: "proof", Nonce: nonce}}})
	w.settle()
	w.explore("a", nonce[:])
	if w.done("a", time.Second) == 0 {
		t.Fatalf("the peer has run nothing\n%v", w)
	}
	w.step("a", Broken{Peer: "home", Up: true, Epoch: 1})
	for range 180 {
		w.pass(time.Second)
		w.done("a", time.Second)
		runs := w.runs["home"]
		w.runs["home"] = nil
		for _, r := range runs {
			w.step("home", Finished{Piece: r.Piece, State: task.Failed, Exit: 127, Smell: true, Reason: cause.Text("x: not found")})
		}
	}
	if !did[JobDone](w, "home") {
		t.Errorf("the job waits for ever:\n%s", strings.Join(w.nodes["home"].Explain(w.nodes["home"].allJobs[0].id, 3), "\n"))
	}
}

// TestSpentProofsDoNotHoldUpOtherJobs runs short one-task jobs on a peer, each of which needs its own proof. The clock
// advances by less than proofTimeout in all, so no proof expires.
func TestSpentProofsDoNotHoldUpOtherJobs(t *testing.T) {
	for name, directories := range map[string]int{"one directory": 1, "a directory for each job": math.MaxInt} {
		t.Run(name, func(t *testing.T) {
			w := newConcert(t, map[PeerID]int{"home": 0, "a": 1})
			w.members()
			w.pass(5 * time.Second)
			w.did = make(map[PeerID][]Effect)
			const jobs, each = 2 * maxProofsPerPeer, 10 * time.Millisecond
			for k := range jobs {
				dir := &Dir{Path: fmt.Sprint("/work", k%directories), File: "proof", Nonce: nonce}
				w.submit("home", 1, Terms{Estimate: each, Where: Where{Dir: dir}})
			}
			ran := 0
			for range 3 * jobs {
				w.settle()
				w.explore("a", nonce[:])
				w.pass(each)
				ran += w.done("a", each)
			}
			if asked := len(messages[Challenge](w, "home", "a")); ran != jobs || asked != jobs {
				t.Errorf("%d of %d jobs have run, after %d challenges", ran, jobs, asked)
			}
		})
	}
}
