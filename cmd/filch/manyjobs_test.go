//go:build system

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/internal/control"
)

// TestWaitUsesTheOutcomeFromTheList covers "filch wait all", during which the node forgets jobs that had ended before.
func TestWaitUsesTheOutcomeFromTheList(t *testing.T) {
	ended := time.Now()
	node := answers(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/nodes" {
			json.NewEncoder(w).Encode(control.Members{})
			return
		}
		if r.URL.Path != "/v1/jobs" {
			control.Refuse(w, &control.Error{Status: http.StatusNotFound, Message: "there is no job", Reason: control.ReasonNotFound})
			return
		}
		json.NewEncoder(w).Encode(map[string][]control.Job{"jobs": {
			{ID: "n/1.1", State: control.JobFailed, Ended: &ended}, {ID: "n/1.2", State: control.JobRunning},
		}})
	})
	jobs, err := selector.Resolve(t.Context(), node, []string{"all"}, nil)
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

// TestManySelectorsShareOneListOfJobs covers command lines such as "filch cancel $(seq 4000)".
func TestManySelectorsShareOneListOfJobs(t *testing.T) {
	const jobCount = 50
	var jobs []control.Job
	var numbers, names []string
	for n := 1; n <= jobCount; n++ {
		jobs = append(jobs, control.Job{ID: fmt.Sprint("n/1.", n), Name: fmt.Sprint("rule-", n), State: control.JobRunning})
		numbers, names = append(numbers, fmt.Sprint(n)), append(names, jobs[n-1].Name)
	}
	var listRequests atomic.Int32
	node := answers(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/jobs" {
			listRequests.Add(1)
			json.NewEncoder(w).Encode(map[string][]control.Job{"jobs": jobs})
			return
		}
		json.NewEncoder(w).Encode(control.JobDetail{Job: jobs[0]})
	})
	for _, words := range [][]string{numbers, names} {
		found, err := selector.Resolve(t.Context(), node, words, nil)
		if requests := listRequests.Swap(0); err != nil || len(found) != jobCount || found[jobCount-1].ID != jobs[jobCount-1].ID || requests != 1 {
			t.Errorf("%s and so on: found %d jobs with %d requests for the list: %v", words[0], len(found), requests, err)
		}
		links, missing, err := findJobsToCancel(t.Context(), node, words, nil, io.Discard)
		if requests := listRequests.Swap(0); err != nil || missing != nil || len(links) != jobCount || requests != 1 {
			t.Errorf("cancel %s and so on: found %d jobs with %d requests for the list: %v, %v", words[0], len(links), requests, missing, err)
		}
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
