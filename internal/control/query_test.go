package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func (fake) Failures(context.Context) (HomeFailures, error) {
	now := time.Now()
	return HomeFailures{Jobs: []FailedJob{{Last: now.Add(-time.Minute)}, {Last: now.Add(-2 * time.Hour)}}, Older: []int64{now.Add(-3 * time.Hour).Unix()}}, nil
}

func (fake) History(_ context.Context, q HistoryQuery) (History, error) {
	return History{Node: q.Job, More: q.Limit}, nil
}

func (fake) Usage(context.Context, time.Time, time.Time) (Usage, error) {
	return Usage{Rows: []Used{{Tenant: "lab", CoreHours: 1, GPUHours: 2, Tasks: 3}, {Tenant: "lab", CoreHours: 1, Failed: 1}}}, nil
}

func (fake) Roster() ([]Acquaintance, []LostNode) {
	now := time.Now()
	return []Acquaintance{{ID: "m0", Name: "m0"}, {ID: "sold", Name: "sold", Gone: now.Add(-48 * time.Hour)}, {ID: "ancient", Name: "ancient", Gone: now.AddDate(0, 0, -40)}},
		[]LostNode{{Node: "yesterday", At: now.Add(-25 * time.Hour)}, {Node: "back", At: now.Add(-2 * time.Hour), Back: new(now.Add(-90 * time.Minute))}}
}

// A crowd is a node among members. Those with the names frozen and refuser do not answer; all others answer.
type crowd struct {
	between
	members []Member
}

func newCrowd(others int, more ...Member) crowd {
	c := crowd{between{asked: new(atomic.Int32)}, append(more, Member{ID: "n", Self: true})}
	for k := range others {
		c.members = append(c.members, Member{ID: fmt.Sprint("m", k), Gauges: new(Gauges)})
	}
	for k := range c.members {
		c.members[k].State = StateAlive
	}
	return c
}

func (c crowd) Members(context.Context) ([]Member, error) { return c.members, nil }

func (c crowd) Way(member string) (http.RoundTripper, error) {
	switch member {
	case "frozen":
		return roundTrip(func(r *http.Request) (*http.Response, error) { <-r.Context().Done(); return nil, errors.New("over") }), nil
	case "refuser":
		return roundTrip(func(*http.Request) (*http.Response, error) {
			w := httptest.NewRecorder()
			Refuse(w, &Error{Status: http.StatusForbidden, Message: "members ask each other for jobs only", Reason: ReasonForbidden})
			return w.Result(), nil
		}), nil
	}
	return c.between.Way(member)
}

// asks returns the answer of a handler to a GET.
func asks[T any](t *testing.T, h http.Handler, path string) (v T) {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
	return v
}

const (
	frozenIsSilent  = "{frozen the node did not answer in time}"
	refuserIsSilent = "{refuser members ask each other for jobs only}"
)

// TestSumsNameTheMembersThatTheyLack: those that do not answer, and those that were members at that time.
func TestSumsNameTheMembersThatTheyLack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(2, Member{ID: "frozen"}, Member{ID: "refuser"})
		h := NewServer(c, nil).Handler(nil)
		for range 5 {
			u := asks[Usage](t, h, usagePath)
			want := "1999-12-03 2000-01-01 3 [{lab  6 6 9 3}] [" + frozenIsSilent + " " + refuserIsSilent + " {sold it is no longer in the cluster}]"
			if got := fmt.Sprintln(u.From, u.To, u.Nodes, u.Rows, u.Silent); got != want+"\n" || c.asked.Load() != 2 {
				t.Fatalf("after %d questions: %s", c.asked.Load(), got)
			}
		}
		if u := asks[Usage](t, h, usagePath+"?from=2000-01-01"); len(u.Silent) != 2 {
			t.Errorf("of today: %+v", u.Silent)
		}
		all := asks[Histories](t, h, historyPath+"?all=true&job=sums&limit=7")
		if len(all.Nodes) != 3 || all.Nodes[2].Node != "sums" || all.Nodes[2].More != 7 || fmt.Sprint(all.Silent) != "["+frozenIsSilent+" "+refuserIsSilent+"]" {
			t.Errorf("%+v", all)
		}
	})
}

// TestViewersOfFailuresCostLittle: they share the answers, and of 400 members only those are asked that may have failures.
func TestViewersOfFailuresCostLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(400, Member{ID: "frozen", Working: true}, Member{ID: "refuser"}, Member{ID: "failing", Gauges: &Gauges{FailedJobs: 1}})
		h := NewServer(c, nil).Handler(nil)
		begun := time.Now()
		for since, want := range map[time.Duration]string{48 * time.Hour: "4 2 1", 150 * time.Minute: "4 0 1", time.Hour: "2 0 0"} {
			f := asks[Failures](t, h, failuresPath+"?since="+begun.Add(-since).UTC().Format(time.RFC3339))
			if got := fmt.Sprint(len(f.Jobs), f.More, len(f.Lost)); got != want || fmt.Sprint(f.Silent) != "["+frozenIsSilent+" "+refuserIsSilent+"]" {
				t.Errorf("since %v: %s: %+v", since, got, f)
			}
		}
		if c.asked.Load() != 1 || time.Since(begun) != activityQueryTimeout {
			t.Errorf("%d questions in %v", c.asked.Load(), time.Since(begun))
		}
		for k := range 100 {
			c.members[10+k].Working = true
		}
		time.Sleep(failuresCacheTTL)
		if f := asks[Failures](t, h, failuresPath); f.Unasked != 103-maxQueriedMembers || len(f.Jobs) != 2*maxQueriedMembers {
			t.Errorf("%d jobs, %d members unasked", len(f.Jobs), f.Unasked)
		}
	})
}

func TestBadQuestionsAboutThePastAreRefused(t *testing.T) {
	for path, want := range map[string]string{
		failuresPath + "?since=24h": "is not of the form 2026-01-02T10:00:00Z", usagePath + "?from=May": "is not of the form 2026-01-02",
		usagePath + "?from=2026-02-01&to=2026-01-01": "is later than", historyPath + "?limit=0": "is not between 1 and 40000",
		historyPath + "?from=2026-01-02T10:00:00Z&to=2026-01-01T10:00:00Z": "must not be earlier than", historyPath + "?" + strings.Repeat("node=a&", 33): "the limit is 32",
	} {
		w := httptest.NewRecorder()
		NewServer(fake{}, nil).Handler(nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

// A forgetful backend has a roster with nodes that gossip has forgotten.
type forgetful struct {
	Backend
	known []Acquaintance
}

func (f forgetful) Roster() ([]Acquaintance, []LostNode) { return f.known, nil }

// TestThePastNamesNodesThatGossipHasForgotten: a laptop that was shut down in the evening is missing at night, unless it had no failures or left before.
func TestThePastNamesNodesThatGossipHasForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		evening := time.Now().Add(-6 * time.Hour)
		known := []Acquaintance{{ID: "a", Name: "laptop", Gone: evening}, {ID: "b", Name: "clean", Gone: evening, Clean: true}, {ID: "c", Name: "sold", Gone: evening.Add(-24 * time.Hour)}}
		h := NewServer(forgetful{newCrowd(1), known}, nil).Handler(nil)
		const laptop, clean = "{laptop " + goneReason + "}", "{clean " + goneReason + "}"
		for got, want := range map[string]string{
			fmt.Sprint("failures ", asks[Failures](t, h, failuresPath).Silent):                             "failures [" + laptop + "]",
			fmt.Sprint("history ", asks[Histories](t, h, historyPath+"?all=true").Silent):                  "history [" + clean + " " + laptop + "]",
			fmt.Sprint("of one ", asks[Histories](t, h, historyPath+"?node=laptop").Silent):                "of one [" + laptop + "]",
			fmt.Sprint("lately ", asks[Failures](t, h, failuresPath+"?since=2000-01-01T00:00:00Z").Silent): "lately []",
		} {
			if got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
	})
}

// TestACrashIsListedOnce, whether or not the queried node has missed the node.
func TestACrashIsListedOnce(t *testing.T) {
	first := time.Now()
	second := first.Add(time.Hour)
	lost := []LostNode{{NodeID: "a", At: second.Add(-time.Minute), Back: new(second.Add(time.Second))}}
	all := withUnnoticedCrashes(lost, []LostNode{{NodeID: "a", At: first, Crashed: true}, {NodeID: "a", At: second, Crashed: true}, {NodeID: "b", At: second, Crashed: true}})
	if len(all) != 3 || !all[0].At.Equal(first) || all[1].Crashed || all[2].NodeID != "b" {
		t.Errorf("%+v", all)
	}
}

// TestALargeClusterAsksANodeThatMayHaveCrashed, although its announcements show no failures.
func TestALargeClusterAsksANodeThatMayHaveCrashed(t *testing.T) {
	c := newCrowd(2 * maxMembersToQueryAll)
	known := []Acquaintance{{ID: "m1"}, {ID: "m2", Restarted: time.Now()}, {ID: "m3", Restarted: time.Now().Add(-2 * RecentPeriod)}}
	asks[Failures](t, NewServer(forgetful{c, known}, nil).Handler(nil), failuresPath)
	if n := c.asked.Load(); n != 1 {
		t.Errorf("%d members were asked", n)
	}
}
