package control

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/feature"
)

// clientOfOlderNode returns a client whose node lists these members, and reports no features for them.
func clientOfOlderNode(members ...Member) *Client {
	return &Client{http: &http.Client{Transport: roundTrip(func(*http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		err := json.NewEncoder(w).Encode(Members{members})
		return w.Result(), err
	})}}
}

func TestTheClientInfersFeaturesThatItsNodeDoesNotReport(t *testing.T) {
	members, err := clientOfOlderNode(
		Member{ID: "b055a832", Self: true, Cores: 1, CPUFeatures: "1"}, Member{ID: "331f348", Cores: 1, Gauges: new(Gauges)},
		Member{ID: "5404487", Cores: 1}, Member{ID: "newcomer"},
	).Members(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range members {
		got = append(got, fmt.Sprint(feature.Carry.MissingFrom(m.Features), feature.Limits.MissingFrom(m.Features)))
	}
	if want := "false false, false true, true true, false false"; strings.Join(got, ", ") != want {
		t.Errorf("the members lack --carry and limits: %q, want %q", got, want)
	}
}

func TestARejectedSubmissionFallsBackByFeatures(t *testing.T) {
	c := clientOfOlderNode(
		Member{ID: "own", Self: true, Cores: 1, CPUFeatures: "1"}, Member{ID: "id", Name: "old", Cores: 1, Gauges: new(Gauges)},
	)
	rejection := &Error{Status: http.StatusBadRequest, Message: "any text"}
	submit := func(s Submission) (Submitted, error) {
		if s.Together[0].Values != nil || s.Together[0].Results != nil {
			return Submitted{}, rejection
		}
		return Submitted{Job: Job{Tasks: len(s.Together[0].Commands)}}, nil
	}
	large := Submission{Together: []Submission{largeSubmission(t)}}
	j, err := c.submitWithFallback(t.Context(), "old", large, submit)
	if err != nil || j.Tasks != 2*maxTasksWithoutTemplates || large.Together[0].Values == nil {
		t.Errorf("a node without templates has got %d tasks: %v", j.Tasks, err)
	}
	if _, err := c.submitWithFallback(t.Context(), "", large, submit); err != rejection {
		t.Errorf("the rejection by a node with templates has become %v", err)
	}
	older := clientOfOlderNode(Member{ID: "own", Self: true, Cores: 1, Gauges: new(Gauges)})
	if _, err := older.submitWithFallback(t.Context(), "", large, submit); err != nil {
		t.Errorf("the client's own node lacks templates, and the job is rejected: %v", err)
	}
	withResults := Submission{Together: []Submission{{Results: [][]byte{[]byte("/out")}}}}
	const want = `old runs an older release of filch, which cannot write the files of --results: upgrade it with "filch upgrade"`
	if _, err := c.submitWithFallback(t.Context(), "old", withResults, submit); fmt.Sprint(err) != want {
		t.Errorf("--results gives %v", err)
	}
}
