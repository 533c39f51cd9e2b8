package traffic

import (
	"math"
	"testing"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// transfer records ten seconds in which the peers send at the same time, with the given bytes per second.
func transfer(table *Table, from time.Duration, zone string, rates map[proto.PeerID]int64) {
	for now := from + time.Second; now <= from+10*time.Second; now += time.Second {
		for peer, rate := range rates {
			table.Record(peer, zone, FromPeer, rate, time.Second, now)
		}
	}
}

func expectSeconds(t *testing.T, table *Table, peer proto.PeerID, way Direction, bytes int64, want float64) {
	t.Helper()
	if got := table.Seconds(peer, way, bytes); math.Abs(got-want) > want/100 {
		t.Errorf("%d bytes take %.3f s with %s, want %.3f s", bytes, got, peer, want)
	}
}

func TestPeersOfOneZoneShareALink(t *testing.T) {
	var table Table
	transfer(&table, 0, "site", map[proto.PeerID]int64{"a": 1e6, "b": 1e6, "c": 1e6, "wide": 100e6})
	transfer(&table, 0, "other", map[proto.PeerID]int64{"far": 1e6})
	expectSeconds(t, &table, "a", FromPeer, 3e6, 1)
	expectSeconds(t, &table, "a", ToPeer, 3e6, 1)
	expectSeconds(t, &table, "wide", FromPeer, 100e6, 1)
	expectSeconds(t, &table, "far", FromPeer, 3e6, 3)
	expectSeconds(t, &table, "unknown", FromPeer, 3e6, 0)
	if table.LinkTo("a") != table.LinkTo("b") || table.LinkTo("a") == table.LinkTo("wide") || table.LinkTo("a") == table.LinkTo("far") {
		t.Error("the peers are not grouped by zone and width")
	}
}

func TestAVerySlowPeerHasABottleneckOfItsOwn(t *testing.T) {
	var table Table
	transfer(&table, 0, "site", map[proto.PeerID]int64{"slow": 1e4, "b": 5e6})
	expectSeconds(t, &table, "slow", FromPeer, 2e4, 1)
}

func TestOldMeasurementsGiveWay(t *testing.T) {
	var table Table
	transfer(&table, 0, "site", map[proto.PeerID]int64{"a": 1e6})
	if link := table.LinkTo("a"); link.IsOutdated(time.Minute) || !link.IsOutdated(time.Hour) {
		t.Error("a rate should be current after a minute, and outdated after an hour")
	}
	transfer(&table, time.Hour, "site", map[proto.PeerID]int64{"a": 50e6})
	expectSeconds(t, &table, "a", FromPeer, 50e6, 1)
}

func TestOnlySimilarJobsInheritSizes(t *testing.T) {
	program := Sizes{Inputs: proto.InputsWhole, Seconds: 10}
	program.AddResult(1000)
	if got := (Sizes{}).Inherit(program, 20); got.ResultBytes() != 1000 || got.Inputs != proto.InputsWhole {
		t.Errorf("a similar job has the sizes %+v", got)
	}
	if got := (Sizes{}).Inherit(program, 1); got != (Sizes{}) {
		t.Errorf("a much shorter job has the sizes %+v", got)
	}
	var own Sizes
	own.ExpectResult(500)
	own.AddResult(7) // the result was compressed
	own.ExpectResult(500)
	if got := own.Inherit(program, 10); got.ResultBytes() != 7 {
		t.Errorf("a job's own results of 7 bytes count as %d", got.ResultBytes())
	}
}
