package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/internal/base/interop"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/copies"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A pingNetwork reaches every member except those whose IDs begin with "dead". Dials to them time out.
type pingNetwork struct{ steal.Network }

func (pingNetwork) Open(ctx context.Context, member core.PeerID, _ string) (steal.Stream, error) {
	if strings.HasPrefix(string(member), "dead") {
		<-ctx.Done()
		return nil, errors.New("no route")
	}
	return cannedStream{strings.NewReader("\x81\xa1q\xc4\x01\x80"), io.Discard}, nil // an empty answer in MessagePack
}

type cannedStream struct {
	io.Reader
	io.Writer
}

func (cannedStream) Close() error      { return nil }
func (cannedStream) CloseWrite() error { return nil }
func (cannedStream) Reset() error      { return nil }

func openLogs(t *testing.T) *copies.Copies {
	logs, err := copies.Open(copies.Config{Dir: t.TempDir(), Network: pingNetwork{}, Clock: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	return logs
}

// TestADeadNodeGetsNoReplica has members whose deaths gossip has not noticed yet.
func TestADeadNodeGetsNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var members []control.Member
		for _, id := range []string{"dead1", "a", "dead2", "dead3", "b"} {
			members = append(members, control.Member{ID: id, Name: id, State: control.StateAlive, Kinds: []string{"exec"}, Cores: 1})
		}
		replicas := &Replicas{Logs: openLogs(t), Members: func() []control.Member { return members }}
		for count, want := range map[int]string{2: "[a b] <nil>", 3: "dead3 does not answer"} {
			start := time.Now()
			if got := fmt.Sprint(replicas.ChooseKeepers(t.Context(), new(core.Terms), count, "")); !strings.HasSuffix(got, want) {
				t.Errorf("%d replicas: got %q, want %q", count, got, want)
			}
			if waited := time.Since(start); waited > 7*time.Second {
				t.Errorf("%d replicas: the choice takes %v, so the client may give up", count, waited)
			}
		}
	})
}

// TestChooseKeepersWaitsForARefutation has one healthy member, and one that is suspect for the first second.
func TestChooseKeepersWaitsForARefutation(t *testing.T) {
	for _, test := range []struct {
		replicas   int
		laterState string
		wantErr    bool
		maxWait    time.Duration
	}{
		{1, control.StateAlive, false, 0},
		{2, control.StateAlive, false, 2 * time.Second},
		{2, control.StateFailed, true, 2 * time.Second},
		{2, control.StateSuspect, true, refutationTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			replicas := &Replicas{Logs: openLogs(t), Members: func() []control.Member {
				healthy := control.Member{ID: "a", State: control.StateAlive, Kinds: []string{"exec"}, Cores: 1}
				other := healthy
				other.ID, other.State = "b", control.StateSuspect
				if time.Since(start) >= time.Second {
					other.State = test.laterState
				}
				return []control.Member{other, healthy}
			}}
			ids, err := replicas.ChooseKeepers(t.Context(), new(core.Terms), test.replicas, "")
			if waited := time.Since(start); (err != nil) != test.wantErr || waited > test.maxWait {
				t.Errorf("%+v: got %v and the error %v after %v", test, ids, err, waited)
			}
		})
	}
}

// TestAReplicaNamesOnlyASnapshot: the records of another member cannot point a new home node to one of its own directories.
func TestAReplicaNamesOnlyASnapshot(t *testing.T) {
	for _, away := range []*command.Away{nil, {}, {Snapshot: ".."}, {Snapshot: "../journal"}} {
		if checkSnapshotName(&command.Carry{Away: away}) == nil {
			t.Errorf("a replica with the snapshot %+v is accepted", away)
		}
	}
}

// TestAnIdleHomeNodeIsRarelyPinged looks for a sign of life every 15 seconds for ten minutes, as a replica does.
func TestAnIdleHomeNodeIsRarelyPinged(t *testing.T) {
	const looks = 40
	for _, test := range []struct {
		home      string
		hasJobs   bool
		wantPings int
	}{
		{home: "idle", wantPings: 2},
		{home: "busy", hasJobs: true, wantPings: looks},
		{home: "dead but alive according to gossip", wantPings: looks},
	} {
		synctest.Test(t, func(t *testing.T) {
			replicas := &Replicas{
				Logs:               openLogs(t),
				IsAlive:            func(string) bool { return true },
				IsAliveWithoutJobs: func(string) bool { return !test.hasJobs },
			}
			var running sync.WaitGroup
			chores, pings := newChoreSchedule(&running), 0
			for range looks {
				chores.endPauses()
				if !replicas.lookForSignOfLife(t.Context(), test.home, chores) {
					pings++
				}
				running.Wait()
				time.Sleep(15 * time.Second)
			}
			if pings != test.wantPings {
				t.Errorf("the home node %q got %d pings, want %d", test.home, pings, test.wantPings)
			}
		})
	}
}

// A job that has no use for a new home is examined only in full rounds. Its watch must survive the other rounds, or the
// replica would be read again each time.
func TestOnlyAFullRoundForgetsADormantWatch(t *testing.T) {
	f := &Replicas{watches: map[string]*watch{
		"settled": {job: &jobSummary{isSettled: true}},
		"wanted":  {job: &jobSummary{isSettled: true}, isWanted: true},
		"running": {job: &jobSummary{}},
		"unread":  {},
	}}
	for _, job := range []string{"wanted", "running", "unread", "unwatched"} {
		if f.areDormant([]string{"settled", job}) {
			t.Errorf("the replicas of a home node are skipped, although one of their jobs is %s", job)
		}
	}
	f.forgetWatches(nil, false)
	if len(f.watches) != 1 || !f.areDormant([]string{"settled"}) {
		t.Errorf("after an ordinary round, the watches are %v, want only that of the settled job", f.watches)
	}
	f.forgetWatches(nil, true)
	if len(f.watches) != 0 {
		t.Errorf("after a full round without orphans, the watches are %v, want none", f.watches)
	}
}

// TestNoTakeoverIsPromisedAcrossProtocolNumbers checks that only replicas with the same number count as a majority.
func TestNoTakeoverIsPromisedAcrossProtocolNumbers(t *testing.T) {
	var members []control.Member
	for _, id := range []string{"1", "2", "3"} {
		members = append(members, control.Member{ID: "new" + id, Features: interop.Features()},
			control.Member{ID: "old" + id, Name: "old" + id, Features: []string{"withheld-input"}})
	}
	for keepers, isPrevented := range map[string]bool{"new1 new2": false, "new1 old1": true, "new1 new2 new3 old1": false, "new1 old1 old2 old3": false} {
		obstacle := releaseObstacle(strings.Fields(keepers), members)
		if strings.Contains(obstacle, "upgrade old1") != isPrevented {
			t.Errorf("with replicas on %s, the obstacle is %q", keepers, obstacle)
		}
	}
}
