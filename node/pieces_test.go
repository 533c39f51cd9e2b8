package node

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
)

// onLoopback starts a node that listens there; it ends with the test.
func onLoopback(t testing.TB, c Config) *Node {
	t.Helper()
	c.Listen = []string{"127.0.0.1:0"}
	n, err := Start(context.WithoutCancel(t.Context()), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Drain(context.Background()) })
	return n
}

// joined starts one more node, of the same cluster, and returns it when it has joined.
func joined(t testing.TB, n *Node, c Config) *Node {
	t.Helper()
	join, err := n.JoinString(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.Join = append(c.Join, join)
	other := onLoopback(t, c)
	if err := other.WaitJoined(t.Context()); err != nil {
		t.Fatal(err)
	}
	return other
}

// TestNodesExchangePieces: over the real host. The store lies in the data directory; without one it goes with the node.
func TestNodesExchangePieces(t *testing.T) {
	a := onLoopback(t, Config{DataDir: t.TempDir()})
	b := joined(t, a, Config{Name: "b"})
	data := make([]byte, 3*store.PieceSize+1)
	rand.NewChaCha8([32]byte{}).Read(data)
	from, err := a.openStore()
	if err != nil {
		t.Fatal(err)
	}
	pin, err := from.Put(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	key := pieces.Key{1}
	a.pieces.Share(key, pin.File, nil)
	got, err := b.fetchFile(t.Context(), key, pin.File, []string{b.ID(), a.ID()})
	if err != nil {
		t.Fatal(err)
	}
	defer got.Release()
	s, err := b.openStore()
	if err != nil {
		t.Fatal(err)
	}
	var all bytes.Buffer
	if err := s.CopyTo(&all, pin.File); err != nil || !bytes.Equal(all.Bytes(), data) {
		t.Errorf("%d bytes, %v", all.Len(), err)
	}
	if _, err := b.fetchFile(t.Context(), key, store.File{Size: 1, Pieces: []store.Hash{{1}}}, []string{a.ID()}); err == nil || !strings.Contains(err.Error(), a.config.Name+": the node does not have the requested file") {
		t.Error(err)
	}
	if in, _ := filepath.Glob(filepath.Join(a.self.dir, dirStore, "*", "*")); len(in) < 4 {
		t.Errorf("the store is not in the data directory: %q", in)
	}
}

// TestAMemberOutOfReachIsAskedOnce: each large file would wait for it otherwise.
func TestAMemberOutOfReachIsAskedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r reach
		asked, err := 0, errors.New("no way")
		open := func() error { asked++; return err }
		twice := func() (yes int) {
			for range 2 {
				if r.can(t.Context(), "a", open) {
					yes++
				}
			}
			return yes
		}
		if twice() != 0 || asked != 1 {
			t.Errorf("it was asked %d times", asked)
		}
		time.Sleep(reachAgain)
		if err = nil; twice() != 2 || asked != 3 {
			t.Errorf("it is in reach again, and was asked %d times", asked)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if err = context.Canceled; r.can(ended, "a", open) {
			t.Error("its stream was given up")
		}
		if err = nil; !r.can(t.Context(), "a", open) {
			t.Error("a command that has ended keeps others from the member")
		}
	})
}

// TestBusyNeighboursStillShareFiles: on a busy network round trips differ by milliseconds, and with them the levels that are measured.
func TestBusyNeighboursStillShareFiles(t *testing.T) {
	at := func(l gossipcore.Level, by gossipcore.LevelReason, ms float64) gossip.Member {
		return gossip.Member{Level: l, Reason: by, RTT: time.Duration(ms * float64(time.Millisecond))}
	}
	const host, rack, zone, remote = gossipcore.LevelHost, gossipcore.LevelRack, gossipcore.LevelZone, gossipcore.LevelRemote
	for _, c := range []struct {
		other, home gossip.Member
		farther     bool
	}{
		{at(host, gossipcore.ByBoot, 4), at(host, gossipcore.ByBoot, 0.4), false},
		{at(zone, gossipcore.ByRTT, 2), at(rack, gossipcore.ByRTT, 0.3), false},
		{at(remote, gossipcore.ByRTT, 4), at(zone, gossipcore.ByRTT, 3), false},
		{at(rack, gossipcore.ByRTT, 0.3), at(host, gossipcore.ByBoot, 0.3), true},
		{at(zone, gossipcore.ByLabels, 0.3), at(rack, gossipcore.ByLabels, 0.3), true},
		{at(remote, gossipcore.ByRTT, 40), at(rack, gossipcore.ByRTT, 0.3), true},
		{at(remote, gossipcore.ByRTT, 50), at(remote, gossipcore.ByRTT, 40), false},
		{at(remote, gossipcore.ByRTT, 150), at(remote, gossipcore.ByRTT, 40), true},
	} {
		if got := isFarther(c.other, c.home); got != c.farther {
			t.Errorf("%v, %v beside the home's %v, %v: farther is %v", c.other.Level, c.other.RTT, c.home.Level, c.home.RTT, got)
		}
	}
}
