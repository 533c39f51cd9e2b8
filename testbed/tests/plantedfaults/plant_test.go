package plantedfaults

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A fault is a change of one file that a test must find.
type fault struct {
	name string
	file string // from the root of the repository, with slashes
	old  string // occurs exactly once in the file
	new  string // stands there instead
	test check
	says string // is part of what the test prints
}

// A check is a test that should find a fault.
type check struct {
	folder string   // of its package
	run    string   // the -run flag
	tags   string   // build tags in addition to "system"
	root   bool     // only root can run it
	env    []string // what enables it, as NAME=VALUE; it builds programs, which get the fault, too
}

// root is the repository's root, seen from this package.
const root = "../../.."

// faults are all of them, by area.
var faults = map[string][]fault{
	"deque":    dequeFaults,
	"span":     spanFaults,
	"park":     parkFaults,
	"lease":    leaseFaults,
	"journal":  journalFaults,
	"replica":  replicaFaults,
	"takeover": takeoverFaults,
	"commit":   commitFaults,
}

// TestFaultsStillMatch looks whether each fault's text is in the product, also of those that
// are not planted this time.
func TestFaultsStillMatch(t *testing.T) {
	for area, all := range faults {
		for _, f := range all {
			if _, err := f.plant(t.TempDir()); err != nil {
				t.Errorf("%s: %v", area, err)
			}
		}
	}
}

// plant writes the changed file into dir and returns the overlay that puts it in
// the place of the original.
func (f fault) plant(dir string) (overlay string, err error) {
	path, err := filepath.Abs(filepath.Join(root, filepath.FromSlash(f.file)))
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("fault %q: %w", f.name, err)
	}
	changed, err := f.apply(string(text))
	if err != nil {
		return "", err
	}
	copied := filepath.Join(dir, filepath.Base(path))
	if err := os.WriteFile(copied, []byte(changed), 0o600); err != nil {
		return "", err
	}
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {path: copied}})
	if err != nil {
		return "", err
	}
	overlay = filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, replace, 0o600)
}

func (f fault) apply(text string) (string, error) {
	if n := strings.Count(text, f.old); n != 1 || f.old == "" {
		return "", fmt.Errorf("fault %q: its text occurs %d times in %s, not once; say anew what to change:\n%s", f.name, n, f.file, f.old)
	}
	if f.says == "" {
		return "", fmt.Errorf("fault %q does not say which message it expects", f.name)
	}
	return strings.Replace(text, f.old, f.new, 1), nil
}

// TestFaultsMustMatchOnce tests the driver.
func TestFaultsMustMatchOnce(t *testing.T) {
	for _, test := range []struct {
		f    fault
		want string
	}{
		{fault{old: "b", new: "x", says: "y"}, "axc"},
		{fault{old: "", new: "x", says: "y"}, ""},
		{fault{old: "d", new: "x", says: "y"}, ""},
		{fault{old: "b", new: "x"}, ""},
	} {
		got, err := test.f.apply("abc")
		if got != test.want || (err == nil) != (test.want != "") {
			t.Errorf("%+v: got %q, %v", test.f, got, err)
		}
	}
	if got, err := (fault{old: "b", new: "x", says: "y"}).apply("abcb"); err == nil {
		t.Errorf("a text that occurs twice was changed to %q", got)
	}
}
