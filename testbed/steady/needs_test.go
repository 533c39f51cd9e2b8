package steady

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
)

// A verdict records how a function has ended a test.
type verdict struct {
	testing.TB
	text string
}

func (v *verdict) Skipf(format string, args ...any)  { v.end("skip: "+format, args) }
func (v *verdict) Fatalf(format string, args ...any) { v.end("fail: "+format, args) }

func (v *verdict) end(format string, args []any) {
	v.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestAMissingFacilitySkipsOrFails(t *testing.T) {
	absent := errors.New("no such device")
	for _, c := range []struct {
		noSkips string
		needs   []Need
		want    string
	}{
		{"", []Need{Facility("FUSE", nil), Feature("two cores", true)}, ""},
		{"1", []Need{Facility("FUSE", nil)}, ""},
		{"", []Need{Feature("two cores", true), Facility("FUSE", absent)}, "skip: this test needs FUSE (no such device)"},
		{"1", []Need{Facility("FUSE", absent)}, "fail: this test needs FUSE (no such device), and FILCH_TEST_NO_SKIPS forbids skipping it"},
		{"1", []Need{Facility("chromium", absent)}, "skip: this test needs chromium (no such device)"},
	} {
		t.Setenv(noSkipsVariable, c.noSkips)
		got := &verdict{TB: t}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			Needs(got, c.needs...)
		}()
		<-ended
		if got.text != c.want {
			t.Errorf("%s=%q, %v: got %q, want %q", noSkipsVariable, c.noSkips, c.needs, got.text, c.want)
		}
	}
}
