package follower

import (
	"testing"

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
