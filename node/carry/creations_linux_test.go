package carry

import (
	"io"
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/view"
)

// TestALockTakenAfterValidationIsRespected takes the lock while the results would be staged.
func TestALockTakenAfterValidationIsRespected(t *testing.T) {
	for _, mayRerun := range []bool{true, false} {
		f, dir := folder(t, map[string]string{"n": "0"})
		changes := resultsOf(t, f, change{op: view.Changed, path: "n", text: "1"})
		var head strings.Builder
		if err := (&premises{Absent: []string{"lk"}}).write(&head); err != nil {
			t.Fatal(err)
		}
		v, err := f.Validate(func() io.Reader { return io.MultiReader(strings.NewReader(head.String()), changes()) }, mayRerun)
		if err != nil {
			t.Fatal(err)
		}
		write(t, dir, map[string]string{"lk": ""})
		got, err := v.Apply(true, "1")
		if v.Release(); err == nil && got.Err() == nil || textOf(dir, "n") != "0" {
			t.Errorf("may rerun %v: n has %q, error %v", mayRerun, textOf(dir, "n"), err)
		}
	}
}
