package follower

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
)

// TestACPUQuotaLowersTheAnnouncedSpeed uses members with this node's processor, whose own benchmarks do not count.
func TestACPUQuotaLowersTheAnnouncedSpeed(t *testing.T) {
	own := &gossipcore.Record{Speed: 2000, Cores: 1, CPUQuota: 500}
	for _, row := range []struct {
		cores, quota int
		want         int32
	}{
		{1, 0, 2000},
		{1, 200, 400},
		{2, 1500, 1500},
		{1, 1500, 2000},
		{8, 2000, 2000},
		{0, 200, 400},
	} {
		member := &gossipcore.Record{Speed: 1900, Cores: row.cores, CPUQuota: row.quota}
		if got := announcedSpeed(member, own); got != row.want {
			t.Errorf("%d workers under a quota of %d have the speed %d, want %d", row.cores, row.quota, got, row.want)
		}
	}
}

// A forgetfulCluster has no members, and reports once that gossip has dropped the member "laptop".
type forgetfulCluster struct{ Cluster }

func (forgetfulCluster) Member(peer.ID) (gossip.Member, bool) { return gossip.Member{}, false }

func (forgetfulCluster) Watch(context.Context) <-chan gossip.Change {
	changes := make(chan gossip.Change, 1)
	changes <- gossip.Change{ID: "laptop", What: gossipcore.ChangedState}
	close(changes)
	return changes
}

func TestDroppingAMemberIsAChangeOnlyIfItWasPresent(t *testing.T) {
	for _, wasPresent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			hasChanged := false
			f := New(forgetfulCluster{}, nil, func() { hasChanged = true })
			f.nextScan = time.Now().Add(time.Hour)
			if wasPresent {
				f.known = map[peer.ID]cachedMember{"laptop": {}}
			}
			if err := f.Run(t.Context()); err != nil || hasChanged != wasPresent {
				t.Errorf("a member that was present (%v) is dropped: the change is reported: %v (%v)", wasPresent, hasChanged, err)
			}
		})
	}
}
