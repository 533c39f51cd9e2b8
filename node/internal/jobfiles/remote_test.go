package jobfiles

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
)

// A restrictedHome says that it has results for any job.
type restrictedHome struct{ Homes }

func (h restrictedHome) Way(string) (http.RoundTripper, error) { return h, nil }

func (restrictedHome) IsRestricted() bool { return true }

func (restrictedHome) RoundTrip(*http.Request) (*http.Response, error) {
	var job control.JobDetail
	job.Sender, job.Results = "laptop", 1
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(job)
	return w.Result(), err
}

func TestARestrictedHomeWritesNoResultsUnasked(t *testing.T) {
	l := &RemoteJobs{config: &Config{Homes: restrictedHome{}, Member: func(string) control.Member { return control.Member{} }}}
	j := &remoteJob{header: new(command.Header), remoteRecord: remoteRecord{Names: []string{"camera/1.1"}}}
	j.lastSuccessorSearch = time.Now().Add(time.Hour) // so that no search is due
	if err := l.poll(t.Context(), j, pollInBackground); err == nil || !strings.Contains(err.Error(), "filch fetch") {
		t.Errorf("trust: the poll has returned %v, and not the advice to fetch", err)
	}
}
