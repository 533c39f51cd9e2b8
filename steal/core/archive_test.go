package core_test

import (
	"reflect"
	"testing"
	"time"

	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

func TestAnArchivedJobIsExplainedAndCancelledAsBefore(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1})
	home := w.Nodes["home"]
	w.Submit("home", 1, Terms{})
	id := home.Jobs()[0].ID
	w.Step("home", Archive{Jobs: []JobID{id}})
	if !home.Knows(id) {
		t.Fatal("a running job was archived")
	}
	w.Done("home", time.Second)
	want := home.ExplainTask(id, 0)
	w.Step("home", Archive{Jobs: []JobID{id}})
	if got := home.ExplainTask(id, 0); len(home.Jobs()) > 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("%d full records are left, and the story is %+v, want %+v", len(home.Jobs()), got, want)
	}
	w.Step("home", CancelJob{Job: id})
	if !Did[CancelAccepted](w, "home") || !Did[Stopped](w, "home") {
		t.Error("the cancellation got no answer")
	}

	for range 5000 {
		w.Submit("home", 1, Terms{})
		w.Done("home", time.Second)
		w.Step("home", Archive{Jobs: []JobID{home.Jobs()[0].ID}})
	}
	if got := home.ExplainTask(id, 0); len(got.Lines) > 0 || int(got.Older) != len(want.Lines) || got.State != want.State {
		t.Errorf("after thousands of later jobs, the story is %+v", got)
	}
	w.Step("home", Forget{Job: id})
	if home.ExplainTask(id, 0).Home {
		t.Error("the archive keeps a forgotten job")
	}
}
