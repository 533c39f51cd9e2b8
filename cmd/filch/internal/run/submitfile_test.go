package run

import (
	"io"
	"strings"
	"testing"
)

// TestAJobFileNamesTheFlagsThatAreNotKeys: the refusal does not call a flag of "filch submit" unknown.
func TestAJobFileNamesTheFlagsThatAreNotKeys(t *testing.T) {
	for _, key := range []string{"copies", "takeover-after"} {
		o := submitOptions{jobFile: "-"}
		file := strings.NewReader(key + " = 20\n[[task]]\nrun = 'true'\n")
		err := o.submitFile(t.Context(), nil, file, io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "give --"+key+" on the command line") {
			t.Errorf("%s: %v", key, err)
		}
	}
}
