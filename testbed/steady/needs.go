package steady

import (
	"errors"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"testing"
)

// noSkipsVariable, if it is set in the environment, makes Needs fail a test instead of skipping it. CI sets it for its
// run as root, where a skip would silently leave a part of the product untested.
const noSkipsVariable = "FILCH_TEST_NO_SKIPS"

// coveredByNightly lists the facilities that CI's machine may lack, because "make nightly" runs the tests that need
// them. Keep the list short.
var coveredByNightly = []string{
	"chromium", // "make page" opens the page in a browser
}

// lostWithCgo lists the facilities that a test binary with cgo lacks. The race detector needs cgo.
var lostWithCgo = []string{"confinement of programs", "a static test binary"}

// maySkip reports whether a test may skip itself for lack of a facility.
func maySkip(facility string) bool {
	info, ok := debug.ReadBuildInfo()
	hasCgo := ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"})
	return os.Getenv(noSkipsVariable) == "" || slices.Contains(coveredByNightly, facility) || hasCgo && slices.Contains(lostWithCgo, facility)
}

// A Need is something that a test requires of the machine or of its user.
type Need struct {
	facility string
	missing  error // why the facility is not available; nil if it is
}

// Needs skips the test, and gives the reason, unless the machine meets all the needs. It is the only way in which a
// test may react to a missing facility, so that CI can forbid such skips: if FILCH_TEST_NO_SKIPS is set, the test
// fails instead, unless the nightly run covers the facility.
//
// Only tests with the build tag "system" may call Needs. All others must hold on every machine and for every user.
func Needs(t testing.TB, needs ...Need) {
	t.Helper()
	for _, need := range needs {
		if need.missing == nil {
			continue
		}
		if !maySkip(need.facility) {
			t.Fatalf("this test needs %s (%v), and %s forbids skipping it", need.facility, need.missing, noSkipsVariable)
		}
		t.Skipf("this test needs %s (%v)", need.facility, need.missing)
	}
}

// Facility returns the need for a facility that the test has just tried to use. err is the result of that attempt.
func Facility(name string, err error) Need { return Need{name, err} }

// Feature returns the need for a property of the machine that the test has checked.
func Feature(name string, present bool) Need {
	if present {
		return Need{facility: name}
	}
	return Need{name, errors.New("not available to this user on this machine")}
}

// Root returns the need to run as root.
func Root() Need { return Feature("root", os.Geteuid() == 0) }

// Program returns the need for an installed program, given by its name or its path.
func Program(name string) Need {
	_, err := exec.LookPath(name)
	return Need{name, err}
}

// ProgramPath returns the path of an installed program that the test needs.
func ProgramPath(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	Needs(t, Facility(name, err))
	return path
}

// MountNamespace returns the need to create a mount namespace, and to mount file systems in it. Being root is not
// enough for that in most containers.
func MountNamespace() Need {
	return Need{"a mount namespace", exec.Command("unshare", "--mount", "true").Run()}
}

// OnRequest skips a long test unless it was requested with a flag or a variable. how tells the reader how to request
// it, for example "make chaos".
func OnRequest(t testing.TB, requested bool, how string) {
	t.Helper()
	if !requested {
		t.Skip("this test runs only on request:", how)
	}
}
