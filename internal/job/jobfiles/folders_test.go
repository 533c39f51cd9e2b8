package jobfiles

import (
	"crypto/rand"
	"log/slog"
	"testing"

	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
)

func TestOnlyJobsWithEqualRightsShareAFolderID(t *testing.T) {
	ctx := machine.WithScopeCache(t.Context())
	f := New(Config{Log: slog.New(slog.DiscardHandler), Table: home.New(nil)})
	dir, other := t.TempDir(), t.TempDir()
	idWith := func(change func(*command.Header)) wire.Key {
		h := &command.Header{By: "ann:1000", Carry: &command.Carry{Root: dir, Env: []string{"SEED=" + rand.Text()}}}
		rand.Read(h.Carry.Key[:])
		change(h)
		return f.FolderID(ctx, h)
	}
	usual := idWith(func(*command.Header) {})
	if idWith(func(*command.Header) {}) != usual {
		t.Error("jobs that differ only in an irrelevant variable have different IDs")
	}
	for name, change := range map[string]func(*command.Header){
		"another user":      func(h *command.Header) { h.By = "bob:1001" },
		"another directory": func(h *command.Header) { h.Carry.Root = other },
		"--allow-read":      func(h *command.Header) { h.Carry.Show = []string{machine.ReadOnly(other)} },
		"--allow-write":     func(h *command.Header) { h.Carry.Show = []string{other} },
		"--send":            func(h *command.Header) { h.Carry.Choice.Send = []string{"in"} },
		"more programs":     func(h *command.Header) { h.Carry.Env = []string{"PYTHONPATH=" + other} },
		"no view":           func(h *command.Header) { h.Carry.Env = nil },
		"a snapshot":        func(h *command.Header) { h.Carry.Away = new(command.Away) },
	} {
		if idWith(change) == usual {
			t.Errorf("a job with %s has the same ID", name)
		}
	}
}
