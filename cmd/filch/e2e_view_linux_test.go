//go:build system

package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// hiddenPeer starts a node that does not have what is in a folder of this machine, nor its gcc and python. Only the node finds the program nodetool.
func hiddenPeer(t *testing.T, home *upProcess, folder string) {
	t.Helper()
	dir := t.TempDir()
	const hide = `mount --make-rprivate / && mount -t tmpfs none "$0" && mount -t tmpfs none /usr/share && exec "$@"`
	c := withoutNodeEnv(filch(t, "up", "--data-dir", dir, "--no-mdns", "--listen", "127.0.0.1:0", "--name", "peer", "--workers", "1", "--accept", "exec", "--join-file", "-"), "HOME="+dir, "PATH="+os.Getenv("PATH")+":"+dir)
	if err := os.WriteFile(filepath.Join(dir, "nodetool"), []byte("#!/bin/sh\ncat v.h"), 0o755); err != nil {
		t.Fatal(err)
	}
	c.Args = append([]string{"sh", "-c", hide, folder, c.Path}, c.Args[1:]...)
	c.Path, _ = exec.LookPath("sh")
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Cloneflags: syscall.CLONE_NEWNS}
	said := new(lockedBuffer)
	c.Stdin, c.Stderr = strings.NewReader(home.join), said
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Process.Kill()
		_ = c.Wait()
		if t.Failed() {
			t.Logf("the peer said:\n%s", said)
		}
	})
	home.until(t, "the peer is there", func(all map[string]control.Member) bool { return count(all, control.StateAlive) == 2 })
}

// TestACommandSeesItsHome: with --carry a command on a node that has none of its files finds all of them, at their paths, and its results
// come to where they belong. What no other machine may read has it run at home.
func TestACommandSeesItsHome(t *testing.T) {
	steady.Needs(t, steady.Root())
	steady.Needs(t, steady.Facility("views", view.Probe(t.TempDir())))
	top := t.TempDir()
	user, project := filepath.Join(top, "ann"), filepath.Join(top, "ann/project")
	for name, text := range map[string]string{
		"ann/.gitconfig": "[user]\n\tname = Ann\n", "ann/notes": "private", "ann/.ssh/id_x": "secret", "ann/project/src/reads-key": "cat ~/.ssh/id_x", "ann/project/.git/HEAD": "ref: refs/heads/main\n",
		"ann/project/inc/v.h": "new", "ann/project/src/v.h": "old", "ann/project/src/reads-notes": "cat ~/notes", "ann/project/src/log": "1\n",
	} {
		at := filepath.Join(top, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	home := startUp(t, t.TempDir(), "", "--listen", "127.0.0.1:0", "--name", "home", "--workers", "1")
	hiddenPeer(t, home, top)
	for _, row := range []struct {
		name, script, out string
		made              map[string]string // files below the project
	}{
		{"a file beside the folder", "cat ../inc/v.h", "new", nil},
		{"a result beside the folder", "mkdir -p ../bin; echo x > ../bin/prog", "", map[string]string{"bin/prog": "x\n"}},
		{"settings and paths", "grep -c Ann ~/.gitconfig; pwd; echo $HOME", "1\n" + project + "/src\n" + user + "\n", nil},
		{"the home's system", "ls /usr/share | grep -c .", "", nil},
		{"a program of the node", "nodetool", "old", nil},
		{"a script that needs one", "sh -c nodetool || cat ../inc/v.h", "new", nil},
		{"only appended", "echo 2 >> log; echo 3 >> log", "", map[string]string{"src/log": "1\n2\n3\n"}},
		{"a private file that is named", "cat ~/notes", "private", nil},
	} {
		c := withoutNodeEnv(filch(t, "run", "--on", "peer", "--carry", row.script+" #", ":::", "1"), "FILCH_SOCKET="+home.socket, "HOME="+user)
		c.Dir = filepath.Join(project, "src")
		if out, errs, code := finish(t, c); code != 0 || row.out != "" && out != row.out {
			t.Errorf("%s: exit %d: %q, want %q\n%s", row.name, code, out, row.out, errs)
		}
		for name, want := range row.made {
			if text, err := os.ReadFile(filepath.Join(project, name)); string(text) != want {
				t.Errorf("%s: %s has %q, want %q: %v", row.name, name, text, want, err)
			}
		}
	}
	// A command that needs a private file restarts at home. The home's only core stays busy until the peer has tried.
	for _, row := range []struct{ script, out, notice string }{
		{"reads-notes", "private", "~/notes: add --allow-read ~/notes to let other nodes"},
		{"reads-key", "secret", "needs ~/.ssh/id_x, which is private and is not sent to other nodes\n"},
	} {
		gate := row.script + ".go"
		line := "sh " + row.script + "; until test -e " + gate + "; do sleep 0.1; done #"
		c := withoutNodeEnv(filch(t, "run", "-j2", "--carry", line, ":::", "1", "2", "3"), "FILCH_SOCKET="+home.socket, "HOME="+user)
		var out, errs lockedBuffer
		c.Dir, c.Stdout, c.Stderr = filepath.Join(project, "src"), &out, &errs
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		steady.Until(t, "the run names the private file", func() bool { return strings.Contains(errs.String(), row.notice) }, &errs)
		create(t, c.Dir, gate)
		if err := c.Wait(); err != nil || out.String() != strings.Repeat(row.out, 3) {
			t.Errorf("%s: %v: %q, want %q three times\n%s", row.script, err, &out, row.out, &errs)
		}
	}
	// A command that may not restart at home names the flag for a secret, and that flag helps.
	for name, text := range map[string]string{"prod.env": "DB=1\n", "reads-env": "cat prod.env\n"} {
		if err := os.WriteFile(filepath.Join(project, "src", name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for script, file := range map[string]string{"reads-env": project + "/src/prod.env", "reads-key": user + "/.ssh/id_x"} {
		for _, flags := range [][]string{nil, {"--allow-read", file}} {
			c := filch(t, append(append([]string{"run", "--carry", "--on", "peer"}, flags...), "sh "+script+" #", ":::", "1")...)
			c = withoutNodeEnv(c, "FILCH_SOCKET="+home.socket, "HOME="+user)
			c.Dir = filepath.Join(project, "src")
			_, errs, code := finish(t, c)
			isAdvised := strings.Contains(errs, "usually holds a secret; if you mean to share this one file, use --allow-read "+file)
			if mustFail := flags == nil; isAdvised != mustFail || (code != 0) != mustFail {
				t.Errorf("%s with %q: exit %d: %s", script, flags, code, errs)
			}
		}
	}
	// Only the peer has nodetool, so that command runs in directory mode.
	for script, mayRun := range map[string]bool{"sh reads-notes": true, "echo changed >~/notes": false, "nodetool >v.h": false} {
		c := filch(t, "run", "--on", "peer", "--allow-read", "~/notes", "--allow-read", "v.h", script+" #", ":::", "1")
		c = withoutNodeEnv(c, "FILCH_SOCKET="+home.socket, "HOME="+user)
		c.Dir = filepath.Join(project, "src")
		_, errs, code := finish(t, c)
		notes, _ := os.ReadFile(filepath.Join(user, "notes"))
		header, _ := os.ReadFile(filepath.Join(c.Dir, "v.h"))
		if (code == 0) != mayRun || string(notes) != "private" || string(header) != "old" {
			t.Errorf("%q with --allow-read: exit %d, and the files have %q and %q\n%s", script, code, notes, header, errs)
		}
	}
	for _, text := range []string{"one", "two"} { // in the same file, which no list of its folder shows
		data := filepath.Join(user, "data")
		if err := os.WriteFile(data, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		c := withoutNodeEnv(filch(t, "run", "--on", "peer", "--carry", "cat {}", ":::", data), "FILCH_SOCKET="+home.socket, "HOME="+user)
		c.Dir = project
		if out, errs, code := finish(t, c); code != 0 || out != text {
			t.Errorf("a file beside the project: exit %d: %q, want %q\n%s", code, out, text, errs)
		}
	}
	t.Run("a command that comes home has its input", func(t *testing.T) { comesHome(t, home, filepath.Join(project, "src"), user) })
	t.Run("an interrupted command brings back its files", func(t *testing.T) { interruptedAway(t, home, project, user) })
}

// interruptedAway interrupts commands on a peer that write a checkpoint when they are told to stop. Under make the checkpoint stays away.
func interruptedAway(t *testing.T, home *upProcess, dir, user string) {
	bringsCheckpoint := func(makeLevel string) bool {
		const script = `trap 'echo saved >checkpoint; exit 1' TERM; rm src/v.h; head -c 2000000 /dev/zero; while :; do sleep 0.05; done`
		c := withoutNodeEnv(filch(t, "exec", "--carry", "--on", "peer", "sh", "-c", script), "FILCH_SOCKET="+home.socket, "HOME="+user, "MAKELEVEL="+makeLevel)
		c.Dir = dir
		out, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err == nil {
			_, err = out.Read(make([]byte, 1)) // long output is shown while the command runs
		}
		if err == nil {
			err = c.Process.Signal(syscall.SIGTERM) // a test that runs in the background ignores SIGINT
		}
		if err != nil {
			t.Fatal(err)
		}
		go io.Copy(io.Discard, out) // until Wait closes the pipe
		_ = c.Wait()
		return os.Remove(filepath.Join(dir, "checkpoint")) == nil
	}
	if bringsCheckpoint("1") {
		t.Error("a file has come back under make")
	}
	steady.Until(t, "the checkpoint comes back", func() bool { return bringsCheckpoint("") }) // on a stalled machine the grace period can expire
	if _, err := os.Stat(filepath.Join(dir, "src/v.h")); err != nil {
		t.Errorf("a deletion was applied: %v", err)
	}
}

// comesHome has a command read the first line of its input on a peer, as its home is busy. Then it needs what does not travel.
func comesHome(t *testing.T, home *upProcess, dir, user string) {
	start := func(in *os.File, args ...string) (c *exec.Cmd, out, errs *bytes.Buffer) {
		c, out, errs = withoutNodeEnv(filch(t, args...), "FILCH_SOCKET="+home.socket, "HOME="+user), new(bytes.Buffer), new(bytes.Buffer)
		c.Dir, c.Stdout, c.Stderr = dir, out, errs
		if in != nil {
			c.Stdin = in
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		return c, out, errs
	}
	busy, _, _ := start(nil, "run", "--on", "home", "touch busy; until test -e go; do sleep 0.05; done #", ":::", "1")
	exists := func(name string) bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
	steady.Until(t, "the home is busy", func() bool { return exists("busy") })
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	c, out, errs := start(from, "exec", "--carry", "sh", "-c", "read x; sh reads-notes; read y; echo $x$y")
	to.WriteString("a\n")
	steady.Until(t, "the command has read a line", func() bool {
		n, err := unix.IoctlGetInt(int(from.Fd()), unix.TIOCINQ)
		return n == 0 && err == nil
	})
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	to.WriteString("b\nc\n")
	if err := errors.Join(c.Wait(), busy.Wait()); err != nil || out.String() != "privateab\n" || !strings.Contains(errs.String(), "sent back to this machine") {
		t.Errorf("%q: %v\n%s", out, err, errs)
	}
	to.Close()
	if rest, err := io.ReadAll(from); err != nil || string(rest) != "c\n" {
		t.Errorf("%q is left of the input: %v", rest, err)
	}
}

// TestSubmittedJobsShareAViewButNotTheirRights submits jobs from one directory to one peer. A later job must see neither
// outdated files nor the files that only an earlier job was allowed to read.
func TestSubmittedJobsShareAViewButNotTheirRights(t *testing.T) {
	steady.Needs(t, steady.Root())
	steady.Needs(t, steady.Facility("views", view.Probe(t.TempDir())))
	user := t.TempDir()
	project := filepath.Join(user, "project")
	shell := func(dir, script string) {
		t.Helper()
		c := exec.Command("sh", "-ec", script)
		c.Dir = dir
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	shell(user, "mkdir project data; echo private >data/notes; echo old >project/in; echo cat $PWD/data/notes >project/reads-notes")
	home := startUp(t, t.TempDir(), "", "--listen", "127.0.0.1:0", "--name", "home", "--workers", "1")
	hiddenPeer(t, home, user)
	outputOf := func(args ...string) string {
		t.Helper()
		c := filch(t, append([]string{"submit", "--carry", "--on", "peer"}, args...)...)
		c = withoutNodeEnv(c, "FILCH_SOCKET="+home.socket, "HOME="+user)
		c.Dir = project
		job, errs, code := finish(t, c)
		if code != 0 {
			t.Fatalf("submit: exit %d: %s", code, errs)
		}
		home.jobVerb(t, "wait", strings.TrimSpace(job))
		out, _, _ := home.jobVerb(t, "logs", strings.TrimSpace(job)+"/0")
		return strings.TrimSpace(out)
	}

	// A view numbers the writable layers of its commands.
	shell(project, "echo 'grep -o upperdir=[0-9]*/ /proc/self/mountinfo' >layer")
	if first, second := outputOf("sh", "layer"), outputOf("sh", "layer"); first == second {
		t.Errorf("each job has a new view: both have the layer %q", first)
	}
	for _, step := range []struct{ change, args, want string }{
		{"", "cat in", "old"},
		{"cp -p in was; echo new >in; touch -r was in", "cat in", "new"},
		{"", "--allow-read ../data sh reads-notes", "private"},
		{"", "sh reads-notes", ""},
		{"ln -s ../data link", "sh reads-notes", "private"},
		{"rm link", "sh reads-notes", ""},
	} {
		shell(project, step.change)
		if got := outputOf(strings.Fields(step.args)...); got != step.want {
			t.Errorf("%+v: the job printed %q", step, got)
		}
	}
}
