//go:build system

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// A manualReader types commands from the manual into bash. It works in a stand-in for a fresh clone, which has the
// real Makefile and scripts. Its bin/filch is the test binary, so "make build" has nothing to compile.
type manualReader struct {
	clone string
	tmp   string // TMPDIR, which the commands have to leave empty
	env   []string
}

func newManualReader(t *testing.T) *manualReader {
	t.Helper()
	for _, program := range []string{"bash", "make", "gzip"} {
		steady.Needs(t, steady.Program(program))
	}
	clone, err := os.MkdirTemp("", "clone") // t.TempDir can be too long for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(clone) })
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"Makefile", "testbed"} {
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(clone, name)); err != nil {
			t.Fatal(err)
		}
	}
	r := &manualReader{clone: clone, tmp: filepath.Join(clone, "tmp")}
	for _, dir := range []string{"bin", "stand-ins", "started", "tmp"} {
		if err := os.Mkdir(filepath.Join(clone, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	r.write(t, "bin/filch", fmt.Sprintf("#!/bin/sh\n%s=1 exec '%s' \"$@\"\n", asFilch, filch(t).Path))
	r.write(t, "filch.toml", "")
	r.env = withoutNodeEnv(filch(t), "GO=true", "MAKEFLAGS=", "HOME="+clone, "TMPDIR="+r.tmp,
		"FILCH_CONFIG="+clone+"/filch.toml", "FILCH_DATA_DIR="+clone+"/no-node",
		"PATH="+clone+"/stand-ins:"+os.Getenv("PATH")).Env
	return r
}

// write creates an executable file in the clone. A child process writes it, because a file that this process has open
// for writing while another test forks cannot be executed.
func (r *manualReader) write(t *testing.T, name, content string) {
	t.Helper()
	c := exec.CommandContext(t.Context(), "sh", "-c", `cat >"$0" && chmod +x "$0"`, filepath.Join(r.clone, name))
	c.Stdin = strings.NewReader(content)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// onSleep makes a task run script instead of sleeping. The script can call "nap" for a short real sleep.
func (r *manualReader) onSleep(t *testing.T, script string) {
	t.Helper()
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	const standIn = "#!/bin/sh\n[ -n \"$FILCH_TASK_ID\" ] || exec %[1]s \"$@\"\nnap() { %[1]s 0.05; }\ncd '%s'\n%s\n"
	r.write(t, "stand-ins/sleep", fmt.Sprintf(standIn, sleep, r.clone, script))
}

// start runs script in its own process group. The returned function waits for the script, checks that it left no
// process or temporary file behind, and returns its standard output and its error.
func (r *manualReader) start(t *testing.T, script string) (group int, wait func() (string, error)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	t.Cleanup(cancel)
	c := exec.CommandContext(ctx, "bash", "-e", "-c", script)
	c.Dir, c.Env, c.SysProcAttr = r.clone, r.env, &syscall.SysProcAttr{Setpgid: true}
	// Files instead of pipes, so that Wait does not wait for a node that was left running.
	var streams [2]*os.File
	for i, name := range []string{"stdout", "stderr"} {
		f, err := os.Create(filepath.Join(r.clone, name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		streams[i] = f
	}
	c.Stdout, c.Stderr = streams[0], streams[1]
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	group = c.Process.Pid
	t.Cleanup(func() { syscall.Kill(-group, syscall.SIGKILL) })
	return group, func() (string, error) {
		t.Helper()
		err := c.Wait()
		stdout, _ := os.ReadFile(streams[0].Name())
		stderr, _ := os.ReadFile(streams[1].Name())
		t.Logf("standard output:\n%s\nstandard error:\n%s", stdout, stderr)
		if pids := r.nodes(); len(pids) > 0 {
			t.Errorf("nodes are still running: %v", pids)
		}
		if files, _ := filepath.Glob(r.tmp + "/tmp.*"); len(files) > 0 {
			t.Errorf("temporary directories were not deleted: %v", files)
		}
		return string(stdout), err
	}
}

// nodes returns the /proc directories of the "filch up" processes that were started in the clone.
func (r *manualReader) nodes() (found []string) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range all {
		cwd, _ := os.Readlink(process + "/cwd")
		if !strings.HasPrefix(cwd, r.clone+"/") {
			continue
		}
		if args, _ := os.ReadFile(process + "/cmdline"); strings.Contains(string(args), "\x00up\x00") {
			found = append(found, process)
		}
	}
	return found
}

// codeBlocks returns the language (index 1) and the text (index 2) of each shell block in a page of the manual.
func codeBlocks(t *testing.T, page string) [][]string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", page))
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)\n```(sh|console)\n(.*?)```").FindAllStringSubmatch(string(text), -1)
	if len(blocks) == 0 {
		t.Fatalf("%s has no commands", page)
	}
	return blocks
}

// TestTutorial runs all commands of docs/guide/tutorial.md in one shell. Every command has to succeed, and the commands of a
// console block have to print exactly the output that the block shows.
func TestTutorial(t *testing.T) {
	t.Parallel()
	var script, want strings.Builder
	for _, block := range codeBlocks(t, "docs/guide/tutorial.md") {
		if block[1] == "sh" {
			fmt.Fprintf(&script, "{\n%s} >&2\n", block[2])
			continue
		}
		for line := range strings.Lines(block[2]) {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				script.WriteString(command)
			} else {
				want.WriteString(line)
			}
		}
	}
	_, wait := newManualReader(t).start(t, script.String())
	if got, err := wait(); err != nil || got != want.String() {
		t.Errorf("the tutorial ended with %v, and its output should be:\n%s", err, &want)
	}
}

// demoCommand returns the first command of the README's first sh block. A console block is a transcript from other
// machines.
func demoCommand(t *testing.T) string {
	t.Helper()
	for _, block := range codeBlocks(t, "README.md") {
		if block[1] == "sh" {
			line, _, _ := strings.Cut(block[2], "\n")
			return line
		}
	}
	t.Fatal("README.md has no sh block")
	return ""
}

// TestDemo runs the demo as the README gives it. No task finishes until three have started, so each of the three
// one-core nodes has to run a task, however busy the machine is.
func TestDemo(t *testing.T) {
	t.Parallel()
	r := newManualReader(t)
	r.onSleep(t, `: >"started/$FILCH_TASK_ID"; until set -- started/* && [ $# -ge 3 ]; do nap; done`)
	_, wait := r.start(t, demoCommand(t))
	out, err := wait()
	if err != nil || strings.Count(out, " is done\n") < 9 {
		t.Errorf("the demo did not finish its nine tasks: %v", err)
	}
	if strings.Contains(out, "--carry") {
		t.Error("the demo gives advice about --carry, which it does not use")
	}
	for line := range strings.SplitSeq(out, "\n") {
		if len([]rune(line)) > 100 {
			t.Errorf("the demo printed a line of more than 100 columns: %s", line)
		}
	}
	for _, want := range []string{"\nn1 ran tasks ", "\nn2 stole tasks ", "\nn3 stole tasks ", "THIEF"} {
		if !strings.Contains(out, want) {
			t.Errorf("the demo did not print %q", want)
		}
	}
}

// TestDemoCleansUpWhenItIsStopped sends SIGTERM to the script alone, so the script has to stop the nodes itself.
func TestDemoCleansUpWhenItIsStopped(t *testing.T) {
	t.Parallel()
	r := newManualReader(t)
	r.onSleep(t, `: >started/task; until [ -e released ]; do nap; done`)
	script, wait := r.start(t, "exec testbed/demo.sh")
	steady.Until(t, "a task starts", func() bool {
		_, err := os.Stat(filepath.Join(r.clone, "started/task"))
		return err == nil
	})
	if pids := r.nodes(); len(pids) < 3 {
		t.Errorf("found only these nodes: %v", pids)
	}
	if err := syscall.Kill(script, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	r.write(t, "released", "")
	if _, err := wait(); err == nil {
		t.Error("the demo reported success although it was stopped")
	}
}
