package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTheLeftoversOfAKilledMountProbeAreRemoved(t *testing.T) {
	// Root has no CAP_DAC_OVERRIDE in the testbed's containers. The thread ends with the test, because it stays locked.
	runtime.LockOSThread()
	var none [2]unix.CapUserData
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
		t.Fatal(err)
	}
	dataDir := t.TempDir()
	work := filepath.Join(dataDir, dirCarried, "probe1", "work")
	if err := errors.Join(os.MkdirAll(filepath.Join(work, "incompat"), 0o700), os.Chmod(work, 0)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := sandboxRooms(dataDir)[1](); err != nil {
		t.Error(err)
	}
}
