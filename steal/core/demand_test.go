package core

import (
	"testing"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/steal/internal/thief"
)

// TestDemandsStayInBounds, whatever peers report.
func TestDemandsStayInBounds(t *testing.T) {
	var n combinedDemand
	for range 5 {
		n.add(&Offer{Cores: 1<<31 - 1, Tasks: 1<<32 - 1, Time: 1<<63 - 1})
		n.add(&Offer{Cores: -1 << 31, Time: -1 << 63})
	}
	if n != (combinedDemand{proto.MaxReportedDemand, proto.MaxReportedDemand, proto.MaxReportedDemand * thief.PrefetchHorizon}) {
		t.Errorf("%+v", n)
	}
}
