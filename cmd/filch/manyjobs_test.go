//go:build unix

package main

import (
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/node/control"
)

// TestWaitUsesTheOutcomeFromTheList covers "filch wait all", during which the node forgets jobs that had ended before.
func TestWaitUsesTheOutcomeFromTheList(t *testing.T) {
	ended := time.Now()
	node := answers(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/jobs" {
			control.Refuse(w, &control.Error{Status: http.StatusNotFound, Message: "there is no job", Reason: control.ReasonNotFound})
			return
		}
		json.NewEncoder(w).Encode(map[string][]control.Job{"jobs": {
			{ID: "n/1.1", State: control.JobFailed, Ended: &ended}, {ID: "n/1.2", State: control.JobRunning},
		}})
	})
	jobs, err := resolveJobs(t.Context(), node, []string{"all"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	link, err := newJobClient(t.Context(), node, "wait", jobs[0], io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if j, _, err := link.wait(t.Context(), t.Context()); err != nil || j.State != control.JobFailed {
		t.Errorf("the job is %q: %v", j.State, err)
	}
}

func TestCancelContinuesAfterAMissingJob(t *testing.T) {
	t.Parallel()
	node := startUp(t, filepath.Join(t.TempDir(), "a"), "", "--listen", "127.0.0.1:0", "--name", "one", "--workers", "2")
	for range 2 {
		node.jobVerb(t, "submit", "--", "sleep 1000")
	}
	out, errs, code := node.jobVerb(t, "cancel", "1.1", "1.8", "9", "1.2")
	if out != "1.1 stopped\n1.2 stopped\n" || code != 255 || !strings.Contains(errs, "2 jobs were not found") || !strings.Contains(errs, "/1.8 ") {
		t.Errorf("exit %d: %s%s", code, out, errs)
	}
}
