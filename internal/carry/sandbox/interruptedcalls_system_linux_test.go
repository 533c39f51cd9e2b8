//go:build system

package sandbox

import (
	"errors"
	"testing"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/testbed/steady"
)

// TestACommandThatFailsWithEINTRRestartsAtHome makes directories until a signal interrupts one of these calls, which on the
// home node would never happen. A failure of the command's own stays its outcome.
func TestACommandThatFailsWithEINTRRestartsAtHome(t *testing.T) {
	steady.Needs(t, steady.Program("perl"))
	// The child keeps sending signals. The calls before and after the interrupted one make its absence certain to be noticed.
	const interrupted = `mkdir -p .; perl -e '$SIG{USR1} = sub {}; my $parent = $$; fork or do { select undef, undef, undef, 0.001 while kill "USR1", $parent; exit };
		mkdir "." until $!{EINTR}; $SIG{USR1} = "IGNORE"; exit 3'; code=$?; mkdir -p . && exit $code`
	inModes(t, nil, mounted, func(h *checking) {
		h.at.Cold, h.fakeNetwork = &ColdStart{MayYield: true, Report: func(bool) {}}, fakeNetwork(false)
		run := func(script string) proc.Result {
			res, changes := h.Run(h.t.Context(), h.r, proc.Command{Argv: []string{"sh", "-c", script}}, h.at)
			closeOutput(&res)
			changes.Close()
			return res
		}
		if res := run(interrupted); !errors.Is(res.Err, errInterruptedCall) {
			h.t.Errorf("the interrupted command has the outcome %+v", res.Outcome)
		}
		if res := run("mkdir made; exit 3"); res.State != task.Failed || res.Exit != 3 {
			h.t.Errorf("a failed command has the outcome %+v", res.Outcome)
		}
		h.fakeNetwork = fakeNetwork(true)
		if res := run(interrupted); res.State != task.Failed || errors.Is(res.Err, errInterruptedCall) {
			h.t.Errorf("a connected command has the outcome %+v", res.Outcome)
		}
	})
}
