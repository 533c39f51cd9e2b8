package steady

import (
	"os"
	"testing"
)

// hangs in the environment makes TestHangs do so.
const hangs = "FILCH_TEST_HANGS"

// withWatchdog in the environment makes the test binary use WaitingTests.
const withWatchdog = "FILCH_TEST_WATCHDOG"

func TestMain(m *testing.M) {
	if os.Getenv(withWatchdog) != "" {
		minStallTimeout = 0
		WaitingTests(m).Run()
	} else {
		Tests(m).Run()
	}
}

func TestHangs(t *testing.T) {
	if os.Getenv(hangs) != "" {
		select {}
	}
}

func TestBehind(t *testing.T) {
	if os.Getenv(hangs) != "" {
		t.Error("seen")
	}
}
