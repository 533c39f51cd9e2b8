package transfer

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestDepartedMembersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reachability
		for i := range 200 {
			r.Can(t.Context(), fmt.Sprint(i), func() error { return io.EOF })
			time.Sleep(time.Hour)
		}
		if len(r.failedAt) > 1 {
			t.Errorf("%d members are remembered", len(r.failedAt))
		}
	})
}
