package carry

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
)

// TestANameThatServesAsALockIsRespected lets a process at home take a lock after the command has released it, but
// before the command's results are committed.
func TestANameThatServesAsALockIsRespected(t *testing.T) {
	inModes(t, map[string]string{"n": "0"}, mounted, func(h *checking) {
		take := func() { write(h.t, h.dir, map[string]string{"lk": ""}) }
		for _, lock := range []string{"mkdir lk", "(set -C; : >lk)", "ln -s 1 lk", ": >mine; ln mine lk; rm mine"} {
			script := "echo >first; rm first; " + lock + "; echo 1 >>n; rm -r lk" + pause + "true"
			h.reruns(script, take, `"lk" was created by another process`)
			h.must(os.Remove(filepath.Join(h.dir, "lk")))
			h.prints("echo >first; rm first; "+lock+"; echo 1 >>n; rm -r lk", "")
		}
		h.pinned = true
		before := textOf(h.dir, "n")
		if h.reruns("mkdir lk; echo 2 >n; rmdir lk"+pause+"true", take, "n"); textOf(h.dir, "n") != before {
			h.t.Error("a file was replaced while its lock was held")
		}
	})
}

// TestALockTakenAfterValidationIsRespected takes the lock while the results would be staged.
func TestALockTakenAfterValidationIsRespected(t *testing.T) {
	for _, mayRerun := range []bool{true, false} {
		f, dir := folder(t, map[string]string{"n": "0"})
		changes := resultsOf(t, f, change{op: view.Changed, path: "n", text: "1"})
		var head strings.Builder
		if err := (&premises{Absent: []string{"lk"}}).write(&head); err != nil {
			t.Fatal(err)
		}
		v, err := f.Validate(func() io.Reader { return io.MultiReader(strings.NewReader(head.String()), changes()) }, mayRerun)
		if err != nil {
			t.Fatal(err)
		}
		write(t, dir, map[string]string{"lk": ""})
		got, err := v.Apply(true, "1")
		if v.Release(); err == nil && got.Err() == nil || textOf(dir, "n") != "0" {
			t.Errorf("may rerun %v: n has %q, error %v", mayRerun, textOf(dir, "n"), err)
		}
	}
}

// TestTemporaryNamesDoNotMakeSiblingsConflict creates, at home, the files that another command in the same directory
// would leave.
func TestTemporaryNamesDoNotMakeSiblingsConflict(t *testing.T) {
	inModes(t, map[string]string{"old/a": ""}, mounted, func(h *checking) {
		const script = "mkdir -p out old; : >>old/a; echo >tmp; mv tmp out/mine; echo line >>log" + pause + "true"
		if _, rerun := h.try(script, func() { write(h.t, h.dir, map[string]string{"out/theirs": "", "log": "", "tmp2": ""}) }); rerun != "" {
			h.t.Error(rerun)
		}
	})
}

// TestANewJournalAtHomeConflicts imitates SQLite, which looks for its log before it creates it.
func TestANewJournalAtHomeConflicts(t *testing.T) {
	if _, err := exec.LookPath("/usr/bin/python3"); err != nil {
		t.Skip(err)
	}
	const update = `/usr/bin/python3 -ISc "import fcntl; f = open('db', 'r+'); fcntl.lockf(f, fcntl.LOCK_EX); f.write(f.read() + '1')"; `
	inModes(t, map[string]string{"db": "0", "db-journal": ""}, mounted, func(h *checking) {
		const script = update + "test -e db-wal; : >db-wal; rm db-wal"
		h.prints(script, "") // the journal was there all along
		h.reruns(script+pause+"true", func() { write(h.t, h.dir, map[string]string{"db-wal": "row"}) }, `"db-wal" was created`)
	})
}

// TestADefaultACLLimitsTheRequestedMode compares new files with local ones. A script that is not exact may run at home
// instead.
func TestADefaultACLLimitsTheRequestedMode(t *testing.T) {
	defer unix.Umask(unix.Umask(0o022))
	inModes(t, nil, mounted, func(h *checking) {
		for _, c := range []struct {
			dir, script string
			exact       bool
		}{
			{"cp", "cp ../src team/f", true},
			{"shell", "echo >team/a; echo >team/b; mkdir team/d; echo >team/d/c", true},
			{"several", "cp ../src team/f; cp ../src team/g", false},
			{"chmod", "echo >team/a; chmod +x team/a", false},
		} {
			local := h.t.TempDir()
			for _, top := range []string{local, h.dir} {
				write(h.t, top, map[string]string{"src": "1", c.dir + "/team/x": ""})
				h.must(os.Chmod(top+"/src", 0o644))
				acl := sharedACL(7)
				acl[len(acl)-6] = 5 // others may read and search
				if err := unix.Setxattr(filepath.Join(top, c.dir, "team"), "system.posix_acl_default", acl, 0); err != nil {
					h.t.Skip("the file system has no ACLs: ", err)
				}
			}
			script := "cd " + c.dir + "; " + c.script
			h.must(h.r.Run(h.t.Context(), proc.Command{Argv: []string{"sh", "-c", script}, Dir: local}).Err)
			_, rerun := h.try(script, nil)
			got, want := describeTree(h.t, filepath.Join(h.dir, c.dir), false), describeTree(h.t, filepath.Join(local, c.dir), false)
			if got != want && (c.exact || rerun == "") {
				h.t.Errorf("%s leaves\n%swant\n%sreason for a rerun: %q", c.script, got, want, rerun)
			}
		}
	})
}
