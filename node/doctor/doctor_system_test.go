//go:build system

package doctor

import (
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// The tested command finds its limits, where this machine allows any.
func TestLimitsAreTried(t *testing.T) {
	c := readCgroups("/")
	steady.Needs(t, steady.Feature("cgroups", c.version != 0))
	c.Limits = TryLimits(t.Context())
	if c.Failed != "" || !strings.Contains(c.Printed, "memory ") {
		t.Errorf("%+v", c)
	}
	t.Logf("%+v", judgeCgroups(c))
}
