package control

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// failing is a node with a job of n tasks, of which every 997th has failed.
type failing struct {
	fake
	n int
}

func (f failing) Job(_ context.Context, id string, from, most int) (d JobDetail, err error) {
	d.Page = []Task{}
	for i := from; i < min(f.n, from+most); i++ {
		d.Page = append(d.Page, Task{Index: i, State: map[bool]string{true: TaskFailed, false: TaskDone}[i%997 == 996]})
	}
	if next := from + len(d.Page); next < f.n && most > 0 {
		d.Next = next
	}
	return d, nil
}

// TestTasksInAStateAreFoundAtTheirHome: each once, a page at a time, and no request looks at all tasks of a large job.
func TestTasksInAStateAreFoundAtTheirHome(t *testing.T) {
	s := NewServer(failing{n: 100_000}, nil)
	found, requests := 0, 0
	for from := 0; ; requests++ {
		d, err := s.taskPage(t.Context(), "j", from, 7, "failed,cancelled", "")
		if err != nil || len(d.Page) > 7 {
			t.Fatal(len(d.Page), err)
		}
		for _, one := range d.Page {
			if found++; one.Index != found*997-1 {
				t.Fatalf("number %d is %d", found, one.Index)
			}
		}
		if from = d.Next; from == 0 {
			break
		}
	}
	if found != 100 || requests < 14 {
		t.Errorf("%d tasks by %d requests", found, requests)
	}
	if d, _ := s.taskPage(t.Context(), "j", 0, 5, "cancelled", ""); len(d.Page) != 0 || d.Next != maxScannedTasks {
		t.Errorf("a search without a result ends at %d", d.Next)
	}
	w := httptest.NewRecorder()
	s.Handler(nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/jobs/n/1.2?state=broken", nil))
	if w.Code != http.StatusBadRequest {
		t.Error(fmt.Sprint(w.Code, w.Body))
	}
}
