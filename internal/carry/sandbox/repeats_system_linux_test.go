//go:build system

package sandbox

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/carry/carrytest"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/command/proc"
)

// TestIdenticalBytesAreNoConflict lets another process write "same" to a file while a command does so too.
func TestIdenticalBytesAreNoConflict(t *testing.T) {
	const conflict = "was changed by another process"
	files := map[string]string{"old": "1\n", "code.py": "1\n", "moved": "1\n", "read": "1\n", "read.py": "1\n", "other": "1\n"}
	inModes(t, files, mounted, func(h *checking) {
		for _, c := range []struct{ name, script, want string }{
			{"new", "echo same >new", ""},
			{"old", "test -s old; echo same >old", ""},
			{"code.py", "echo same >code.py", ""},
			{"other", "echo mine >other", conflict},
			{"read", "read n <read; echo same >read", conflict},
			{"read.py", "read n <read.py; echo same >read.py", conflict},
			{"missed", "cat missed 2>/dev/null; echo same >missed", conflict},
			{"appended", "test -e appended; echo same >>appended", conflict},
			{"dir/log", "mkdir -p dir; echo same >>dir/log", conflict},
			{"claim", "set -C; echo same >claim", "another process"},
		} {
			_, rerun := h.try(c.script+pause+"true", func() { carrytest.Write(h.t, h.dir, map[string]string{c.name: "same\n"}) })
			if !strings.Contains(rerun, c.want) || c.want == "" && rerun != "" {
				h.t.Errorf("%s: the reason for a rerun is %q, want %q", c.script, rerun, c.want)
			}
		}
	})
}

// TestAConnectedCommandIsNotRepeated covers conflicts that are found after the command, and those that stop it.
func TestAConnectedCommandIsNotRepeated(t *testing.T) {
	inModes(t, map[string]string{"status": "", "db": "rows"}, allModes, func(h *checking) {
		h.fakeNetwork = fakeNetwork(true)
		h.open("db", os.O_RDWR)
		scripts := []string{"echo mine >status"}
		if !h.Plain {
			scripts = append(scripts, "cat db")
		}
		for _, script := range scripts {
			res, changes := h.Run(h.t.Context(), h.r, proc.Command{Argv: []string{"sh", "-c", "echo receipt >reply; " + script}}, h.at)
			closeOutput(&res)
			if changes == nil {
				h.t.Fatalf("%s has no results: %v", script, res.Err)
			}
			h.appendAtHome("status", "other\n")()
			keepIn := h.t.TempDir()
			taken, err := h.folder.Commit(changes.Reader, folder.Policy{Succeeded: true, Name: "1", MayRerun: true, KeepIn: keepIn})
			changes.Close()
			if !errors.Is(err, folder.ErrNotRepeated) || errors.As(err, new(*folder.ConflictError)) {
				h.t.Fatalf("%s: the error is %v, and the result %+v", script, err, taken)
			}
			kept := filepath.Join(keepIn, "*", "reply")
			if h.at.Env != nil {
				kept = filepath.Join(keepIn, "*", h.dir, "reply")
			}
			if found, _ := filepath.Glob(kept); len(found) != 1 {
				h.t.Errorf("%s: its file is not kept: %v", script, err)
			}
		}
		h.at.Repeatable = true
		h.reruns("true"+pause+"echo mine >status", h.appendAtHome("status", "other\n"), "was changed by another process")
	})
}
