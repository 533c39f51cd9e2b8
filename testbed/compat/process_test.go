//go:build unix

package compat

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/testbed/compat/member"
)

// patience is long after everything here has happened, also on a busy machine.
const patience = time.Minute

// A process is a node of one version or the other.
type process struct {
	name, dir string
	id, join  string // join only of "filch up"
	cmd       *exec.Cmd
	in        io.WriteCloser
	lines     *bufio.Scanner
	said      log
}

// A log is what a process writes to standard error.
type log struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// clean is the environment without settings of the tester's own node.
func clean(more ...string) (env []string) {
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "FILCH_") {
			env = append(env, kv)
		}
	}
	return append(env, more...)
}

// up starts "filch up" on a data directory, which may be another version's.
func (b built) up(t *testing.T, name, dir, join string) *process {
	t.Helper()
	p := launch(t, name, dir, clean("FILCH_JOIN="+join), append(b.around, b.filch, "up", "--name", name, "--data-dir", dir, "--listen", "127.0.0.1:0", "--no-mdns", "--accept", "exec", "--workers", "2")...)
	for p.lines.Scan() {
		switch word, rest, _ := strings.Cut(p.lines.Text(), " "); word {
		case "node":
			_, p.id, _ = strings.Cut(strings.TrimSpace(rest), " ")
		case "join":
			p.join = strings.TrimSpace(rest)
			return p
		}
	}
	t.Fatalf("%s did not start", name)
	return nil
}

// program starts the program of package member.
func (b built) program(t *testing.T, name, join string) *process {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "d")
	p := launch(t, name, dir, clean(append(b.env, "FILCH_JOIN="+join)...), append(b.member, name, dir)...)
	if !p.lines.Scan() {
		t.Fatalf("%s did not start", name)
	}
	p.id = p.lines.Text()
	return p
}

func launch(t *testing.T, name, dir string, env []string, args ...string) *process {
	t.Helper()
	p := &process{name: name, dir: dir, cmd: exec.CommandContext(t.Context(), args[0], args[1:]...)}
	p.cmd.Env, p.cmd.Stderr = env, &p.said
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(syscall.SIGTERM) }
	p.cmd.WaitDelay = 20 * time.Second
	var err, err2 error
	p.in, err = p.cmd.StdinPipe()
	out, err2 := p.cmd.StdoutPipe()
	if err := errors.Join(err, err2, p.cmd.Start()); err != nil {
		t.Fatal(err)
	}
	p.lines = bufio.NewScanner(out)
	p.lines.Buffer(nil, 1<<20)
	t.Cleanup(func() {
		p.cmd.Process.Kill() // no-one waits for a goodbye
		p.cmd.Wait()
		if t.Failed() {
			t.Logf("%s said:\n%s", name, &p.said)
		}
	})
	return p
}

// end ends the node as a service manager does.
func (p *process) end(t *testing.T) {
	t.Helper()
	p.cmd.Process.Signal(syscall.SIGTERM)
	if err := p.cmd.Wait(); err != nil {
		t.Errorf("%s ended with %v", p.name, err)
	}
}

func (p *process) socket() string { return filepath.Join(p.dir, control.SocketName) }

// ask has a member call its functions at a node.
func (p *process) ask(t *testing.T, at string) (r member.Reply) {
	t.Helper()
	if err := json.NewEncoder(p.in).Encode(member.Request{At: at}); err != nil {
		t.Fatal(err)
	}
	if !p.lines.Scan() {
		t.Fatalf("%s ended", p.name)
	}
	if err := json.Unmarshal(p.lines.Bytes(), &r); err != nil {
		t.Fatal(err)
	}
	return r
}

// assemble waits until each of the nodes sees all of them alive, with what they announce.
func assemble(t *testing.T, all ...*process) {
	t.Helper()
	for late := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		missing := ""
		for _, p := range all {
			members, err := control.NewClient(p.socket()).Members(t.Context())
			if err != nil {
				missing = err.Error()
			}
			alive := make(map[string]bool)
			for _, m := range members {
				alive[m.ID] = m.State == control.StateAlive && m.Cores > 0
				if m.Conflict != "" {
					t.Fatalf("%s cannot take tasks from %s: %s", p.name, m.Name, m.Conflict)
				}
			}
			for _, other := range all {
				if !alive[other.id] {
					missing = p.name + " does not see " + other.name
				}
			}
		}
		if missing == "" {
			return
		}
		if time.Now().After(late) {
			t.Fatal(missing)
		}
	}
}

// A finished command: what it printed, and its exit code.
type finished struct {
	out, errs string
	code      int
}

// command runs filch beside a node.
func (b built) command(t *testing.T, beside *process, args ...string) finished {
	t.Helper()
	return b.begin(t, beside, args...)()
}

// begin starts filch beside a node; wait waits for its end.
func (b built) begin(t *testing.T, beside *process, args ...string) (wait func() finished) {
	t.Helper()
	c := exec.CommandContext(t.Context(), b.filch, args...)
	c.Env = clean("FILCH_SOCKET=" + beside.socket())
	c.Dir = t.TempDir()
	var out, errs bytes.Buffer
	c.Stdout, c.Stderr = &out, &errs
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(patience, func() { c.Process.Signal(syscall.SIGABRT) })
	return func() finished {
		c.Wait()
		late.Stop()
		return finished{out.String(), errs.String(), c.ProcessState.ExitCode()}
	}
}
