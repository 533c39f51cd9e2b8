package startpermit

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestATryStartsInOnlyOneProcess replays the requests of a device, with a restart of the home node before each if that node
// has a usable disk.
func TestATryStartsInOnlyOneProcess(t *testing.T) {
	disk := t.TempDir()
	for _, dir := range []string{disk, "", filepath.Join(os.DevNull, "unusable")} {
		r := &Register{Dir: dir}
		for step, c := range []struct {
			Request
			mayStart bool
		}{
			{Request{Key: "A", Index: 7, Try: 1, Process: 1}, true},
			{Request{Key: "A", Index: 7, Try: 1, Process: 1}, true}, // the answer was lost
			{Request{Key: "A", Index: 0, Try: 1, Process: 2}, true},
			{Request{Key: "B", Index: 7, Try: 1, Process: 2}, true},
			{Request{Key: "A", Index: 7, Try: 2, Process: 2}, true}, // the first try has failed by itself
			{Request{Key: "A", Index: 7, Try: 2, Process: 3}, false},
			{Request{Key: "A", Index: 7, Try: 3, Process: 3}, false}, // --retries does not repeat an unknown outcome
		} {
			if dir == disk {
				r = &Register{Dir: dir}
			}
			if got := r.grant(&c.Request); got != c.mayStart {
				t.Errorf("step %d with the directory %q: got %v", step, dir, got)
			}
		}
	}
}

func TestOnlyThePermitsOfEndedJobsExpire(t *testing.T) {
	dir := t.TempDir()
	for job, key := range []string{"ended", "unfinished"} {
		(&Register{Dir: dir}).grant(&Request{Key: key, Job: uint64(job), Try: 1, Process: 1})
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	for _, file := range files {
		if err := os.Chtimes(file, time.Time{}, time.Now().Add(-2*retention)); err != nil {
			t.Fatal(err)
		}
	}
	r := &Register{Dir: dir, IsUnfinished: func(seq uint64) bool { return seq == 1 }}
	if r.grant(&Request{Key: "unfinished", Job: 1, Try: 1, Process: 2}) {
		t.Error("the permit of an unfinished job has expired")
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("%d files are left, want 1", len(left))
	}
}

func TestARestrictedMemberCannotUseUpAnotherNodesPermit(t *testing.T) {
	r := &Register{IsRestricted: func(id string) bool { return id == "camera" }}
	r.grantTo("camera", Request{Key: "A", Try: 9, Process: 1})
	if !r.grantTo("server", Request{Key: "A", Try: 1, Process: 2}) {
		t.Error("trust: the camera has kept the server's command from starting")
	}
}
