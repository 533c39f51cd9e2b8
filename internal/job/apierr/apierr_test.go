package apierr

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// Only a limit that other jobs use up gets the advice to wait for them.
func TestWaitingIsAdvisedOnlyIfItHelps(t *testing.T) {
	for err, helps := range map[error]bool{home.ErrTooMany: true, home.TooLong(1 << 30): false} {
		refusal, ok := errors.AsType[*control.Error](From(err))
		if !ok || !errors.Is(err, home.ErrTooMany) || strings.Contains(refusal.Hint, "wait") != helps {
			t.Errorf("%v: the refusal is %+v", err, refusal)
		}
	}
}

// TestARequestThatCanNeverFitInvitesNoRetry, as the status 429 would.
func TestARequestThatCanNeverFitInvitesNoRetry(t *testing.T) {
	for _, err := range []error{home.TooLong(1 << 30)} {
		if refusal, _ := errors.AsType[*control.Error](From(err)); refusal.Status != http.StatusRequestEntityTooLarge {
			t.Errorf("%v: the refusal is %+v", err, refusal)
		}
	}
}
