package carry

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view"
)

// TestALockIsHeldWhileResultsAreCommitted checks both kinds of locks against both kinds of holders.
func TestALockIsHeldWhileResultsAreCommitted(t *testing.T) {
	f, dir := folder(t, map[string]string{"lock": ""})
	for _, record := range []bool{false, true} {
		var results strings.Builder
		if err := (&premises{Locks: []view.Lock{{Path: "lock", Record: record, Exclusive: true}}}).write(&results); err != nil {
			t.Fatal(err)
		}
		validate := func() (*Validated, error) {
			return f.Validate(func() io.Reader { return strings.NewReader(results.String()) }, true)
		}
		file, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		tryLock := func() error {
			if record {
				return unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
			}
			return unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		}
		v, err := validate()
		if err != nil || tryLock() == nil {
			t.Fatalf("record %v: the lock is not held: %v", record, err)
		}
		v.Release()
		if err := tryLock(); err != nil {
			t.Errorf("record %v: the lock is still held: %v", record, err)
		}
		if _, err := validate(); !errors.As(err, new(*ConflictError)) {
			t.Errorf("record %v: the holder at home is not noticed: %v", record, err)
		}
		file.Close()
	}
}
