package control

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/base/defaults"
)

// listOf returns a JSON list that has the entry n times.
func listOf(n int, entry string) string { return "[" + strings.Repeat(entry+",", n-1) + entry + "]" }

// TestLongListsAreRefusedBeforeTheyAreDecoded, with a status that invites no retry.
func TestLongListsAreRefusedBeforeTheyAreDecoded(t *testing.T) {
	handler := NewServer(fake{}, nil).Handler(nil)
	for name, body := range map[string]string{
		"commands of a job":    `{"commands":` + listOf(defaults.MaxJobTasks+1, "{}") + "}",
		"words of a command":   `{"commands":[{"argv":` + listOf(defaults.MaxJobTasks+1, `""`) + "}]}",
		"nested jobs":          `{"Together":` + listOf(100, `{"together":`+listOf(1000, "{}")+"}") + "}",
		"commands of all jobs": `{"together":` + listOf(5, `{"commands":`+listOf(defaults.MaxJobTasks, "{}")+"}") + "}",
	} {
		w := httptest.NewRecorder()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		handler.ServeHTTP(w, httptest.NewRequest("POST", jobsPath, strings.NewReader(body)))
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if w.Code != http.StatusRequestEntityTooLarge || allocated > 16*uint64(len(body)) {
			t.Errorf("%s: a body of %d bytes took %d bytes, and got %d %.200s", name, len(body), allocated, w.Code, w.Body)
		}
	}
}

func TestListsAtTheirLimitsPass(t *testing.T) {
	for _, body := range []string{`{"commands":` + listOf(defaults.MaxJobTasks, "{}") + "}", `{"together":` + listOf(defaults.MaxNodeJobs, "{}") + "}"} {
		if err := checkLengths([]byte(body)); err != nil {
			t.Errorf("%.20s: %v", body, err)
		}
	}
}

// FuzzCheckLengths: any other error would let the rest of a body reach the decoder unchecked.
func FuzzCheckLengths(f *testing.F) {
	for _, text := range []string{`{"a":[1,{"a":"\ud800"}],"a":null}`, "[\"\xff\"]", `{"a":[}`, "[[", ""} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := checkLengths(text); err != nil && json.Valid(text) && !errors.As(err, new(*Error)) {
			t.Errorf("the valid text %q was not read to its end: %v", text, err)
		}
	})
}

// TestJobsThatAreTooLargeOnceExpandedInviteNoRetry, and never reach the node, which would expand them.
func TestJobsThatAreTooLargeOnceExpandedInviteNoRetry(t *testing.T) {
	job := func(mebibytes int) Submission {
		return Submission{Commands: []Command{{Line: strings.Repeat("x", 1<<16)}}, Values: []byte(strings.Repeat("0\x00", 16*mebibytes))}
	}
	array := Submission{Commands: []Command{{Line: "x"}}, Array: &Array{Last: defaults.MaxJobTasks - 1}}
	for name, jobs := range map[string][]Submission{
		"one job":     {job(300)},
		"two jobs":    {job(150), job(150)},
		"nested jobs": {job(150), {Together: []Submission{job(150)}}},
		"arrays":      {array, array, array, array, array},
	} {
		body, err := json.Marshal(Submission{Together: jobs})
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{jobsPath, sendJobPath} {
			w := httptest.NewRecorder()
			NewServer(fake{}, nil).Handler(nil).ServeHTTP(w, httptest.NewRequest("POST", path, bytes.NewReader(body)))
			if w.Code != http.StatusRequestEntityTooLarge {
				t.Errorf("%s at %s: %d %s", name, path, w.Code, w.Body)
			}
		}
	}
}
