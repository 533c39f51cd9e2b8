package hosts

import (
	"strings"
	"testing"
)

// TestAFailedUpgradeDoesNotMerelyAdviseItself checks that the advice names the failure, and names hosts only if some were given.
func TestAFailedUpgradeDoesNotMerelyAdviseItself(t *testing.T) {
	for _, hasFailed := range []bool{false, true} {
		for _, hasLeftOut := range []bool{false, true} {
			step := stepBeforeOwnNode(hasFailed, hasLeftOut)
			if strings.Contains(step, "solve the problem") != hasFailed || strings.Contains(step, "without a host") != hasLeftOut {
				t.Errorf("failed %v, left out machines %v: the step is %q", hasFailed, hasLeftOut, step)
			}
		}
	}
}
