//go:build linux

package nodes

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/testbed/spaces"
)

// A Process is a node in a namespace of its own (package spaces). Its data directory outlives it.
type Process struct {
	Name, Space, Addr string
	Listen            string   // HOST:PORT; "": port 7447 of Addr
	Args              []string // the command line that starts it: the program and its arguments before the name
	Said              spaces.Log

	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout io.Reader

	mu            sync.Mutex
	lastRequestID int
	pending       map[int]chan Reply // closed when the process ends; guarded by mu
}

// Add makes a namespace (n0, n1 …) for a node that is started by args.
func Add(t *testing.T, i int, args ...string) *Process {
	t.Helper()
	space, addr := fmt.Sprint("s", i), fmt.Sprint("10.99.0.", 30+i)
	spaces.Add(t, space, addr)
	return At(t, fmt.Sprint("n", i), space, addr, args...)
}

// At returns a node with a name in an existing namespace, at its address, to be started by args.
func At(t *testing.T, name, space, addr string, args ...string) *Process {
	t.Helper()
	p := &Process{Name: name, Space: space, Addr: addr, Args: args}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s said:\n%s", p.Name, &p.Said)
		}
	})
	return p
}

// Dir returns its data directory.
func (p *Process) Dir() string { return "/run/filch/" + p.Name }

// Socket returns its control socket.
func (p *Process) Socket() string { return filepath.Join(p.Dir(), control.SocketName) }

// Client returns a client of its control API.
func (p *Process) Client() *control.Client { return control.NewClient(p.Socket()) }

// In returns a command that runs in the node's namespace.
func (p *Process) In(args ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", p.Space}, args...)...)
}

// Start runs the node, and returns its join string.
func (p *Process) Start(t *testing.T, join string) string {
	t.Helper()
	p.Launch(t, join)
	return p.AwaitStart(t)
}

// Launch starts the node's process and returns at once, so that many nodes can start at the same time.
func (p *Process) Launch(t *testing.T, join string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(p.Dir()), 0o700); err != nil {
		t.Fatal(err)
	}
	listen := cmp.Or(p.Listen, p.Addr+":7447")
	p.cmd = p.In(append(p.Args, "--name", p.Name, "--data-dir", p.Dir(), "--listen", listen)...)
	p.cmd.Env = append(os.Environ(), "FILCH_JOIN="+join)
	p.cmd.Stderr = &p.Said
	in, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.stdin = in
	p.stdout, err = p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// AwaitStart waits until a launched node has printed its join string, and returns that string.
func (p *Process) AwaitStart(t *testing.T) string {
	t.Helper()
	lines := bufio.NewScanner(p.stdout)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		if word, rest, _ := strings.Cut(lines.Text(), " "); word == "join" {
			p.mu.Lock()
			waiting := make(map[int]chan Reply)
			p.pending = waiting
			p.mu.Unlock()
			go p.readReplies(lines, waiting)
			return strings.TrimSpace(rest)
		}
	}
	t.Fatalf("%s did not start: %s", p.Name, &p.Said)
	return ""
}

// readReplies dispatches replies until the process has ended.
func (p *Process) readReplies(lines *bufio.Scanner, waiting map[int]chan Reply) {
	for lines.Scan() {
		var r Reply
		if json.Unmarshal(lines.Bytes(), &r) != nil {
			continue // other output of filch up
		}
		p.mu.Lock()
		if c := waiting[r.ID]; c != nil {
			c <- r
			delete(waiting, r.ID)
		}
		p.mu.Unlock()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range waiting {
		close(c)
	}
	if p.pending = nil; lines.Err() != nil {
		fmt.Fprintln(&p.Said, "what it wrote cannot be read:", lines.Err())
	}
}

// Ask has the node submit calls. The channel delivers the reply once they have returned; it closes without one
// if the node ends before.
func (p *Process) Ask(t *testing.T, q Request) <-chan Reply {
	t.Helper()
	to := make(chan Reply, 1)
	p.mu.Lock()
	p.lastRequestID++
	q.ID = p.lastRequestID
	if p.pending == nil {
		t.Fatalf("%s has ended: %s", p.Name, &p.Said)
	}
	p.pending[q.ID] = to
	p.mu.Unlock()
	b, err := json.Marshal(q)
	if err == nil {
		_, err = p.stdin.Write(append(b, '\n'))
	}
	if err != nil {
		t.Fatalf("%s: %v", p.Name, err)
	}
	return to
}

// Signal sends the node a signal.
func (p *Process) Signal(t *testing.T, sig syscall.Signal) {
	t.Helper()
	if err := p.cmd.Process.Signal(sig); err != nil {
		t.Fatalf("%s: %v", p.Name, err)
	}
}

// Pid returns the process ID of the running node.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Below returns the names of the processes below the node.
func (p *Process) Below() []string { return descendants(p.Pid()) }

// Kill ends the node like a power failure, and returns the processes below it as they were just before.
func (p *Process) Kill() (below []string) {
	below = p.Below()
	p.cmd.Process.Kill()
	p.cmd.Wait()
	return below
}

// Wait waits for the node to exit after Signal.
func (p *Process) Wait() { p.cmd.Wait() }

// Stop ends the node in good order, or kills it if it needs longer than a service has. It returns what Kill does.
func (p *Process) Stop() (below []string) {
	below = p.Below()
	late := time.AfterFunc(15*time.Second, func() { p.cmd.Process.Kill() })
	defer late.Stop()
	p.stdin.Close()
	p.cmd.Process.Signal(syscall.SIGTERM)
	p.cmd.Wait()
	return below
}

// Cut drops packets from another node; Mend ends that.
func (p *Process) Cut(t *testing.T, from *Process) {
	spaces.In(t, p.Space, "iptables -A INPUT -s "+from.Addr+" -j DROP")
}

// Mend ends the effect of Cut.
func (p *Process) Mend(t *testing.T, from *Process) {
	spaces.In(t, p.Space, "iptables -D INPUT -s "+from.Addr+" -j DROP")
}

// Total returns one of the totals of "filch steals", or an error if the node does not answer.
func (p *Process) Total(t *testing.T, name string) (uint64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	s, err := p.Client().Steals(ctx)
	return s.Totals[name], err
}

// Metrics returns the node's metrics of the given names, each summed over its labels.
func (p *Process) Metrics(t *testing.T, names ...string) (map[string]float64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	var b bytes.Buffer
	if err := p.Client().Metrics(ctx, &b); err != nil {
		return nil, err
	}
	sums := make(map[string]float64)
	for line := range strings.Lines(b.String()) {
		for _, name := range names {
			if rest, ok := strings.CutPrefix(line, "filch_"+name); ok && (rest[0] == ' ' || rest[0] == '{') {
				v, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", line, err)
				}
				sums[name] += v
			}
		}
	}
	return sums, nil
}

// Assemble waits until each of these nodes sees all of them alive, and at the wanted levels if level is not nil.
func Assemble(t *testing.T, all []*Process, level func(a, b *Process) string) {
	t.Helper()
	late := time.Now().Add(time.Minute)
	for {
		missing := ""
		for _, p := range all {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			list, err := p.Client().Members(ctx)
			cancel()
			if err != nil {
				missing = err.Error()
			}
			sees := make(map[string]control.Member)
			for _, m := range list {
				if m.State == control.StateAlive && m.Cores > 0 {
					sees[m.Name] = m
				}
			}
			for _, o := range all {
				if m, ok := sees[o.Name]; !ok || level != nil && p != o && m.Level != level(p, o) {
					missing = fmt.Sprintf("%s sees %s as %q at level %q", p.Name, o.Name, m.State, m.Level)
				}
			}
		}
		if missing == "" {
			return
		}
		if time.Now().After(late) {
			t.Fatal("the nodes do not find each other: ", missing)
		}
		time.Sleep(100 * time.Millisecond) // there is no event for an agreement of several processes
	}
}

// A stat is the entry of a process in /proc.
type procStat struct {
	pid, parent int
	state       byte
	startTime   string // start time: a pid may be reused, but not with the same start
	cmdline     string
}

func readProcStats() (all []procStat) {
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err != nil {
			continue // it has just ended
		}
		var s procStat
		s.pid, _ = strconv.Atoi(filepath.Base(filepath.Dir(path)))
		fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
		s.state, s.startTime = fields[0][0], fields[19]
		s.parent, _ = strconv.Atoi(fields[1])
		line, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "cmdline"))
		s.cmdline = strings.TrimSpace(string(bytes.ReplaceAll(line, []byte{0}, []byte{' '})))
		all = append(all, s)
	}
	return all
}

func (s procStat) name() string { return fmt.Sprintf("%d/%s", s.pid, s.startTime) }

// descendants returns the names of the processes below pid.
func descendants(pid int) (names []string) {
	children := make(map[int][]procStat)
	for _, s := range readProcStats() {
		children[s.parent] = append(children[s.parent], s)
	}
	for next := children[pid]; len(next) > 0; next = next[1:] {
		names = append(names, next[0].name())
		next = append(next, children[next[0].pid]...)
	}
	return names
}

// Alive returns the processes of names (from Kill) that still run, with their command lines.
func Alive(names []string) (alive []string) {
	was := make(map[string]bool)
	for _, n := range names {
		was[n] = true
	}
	for _, s := range readProcStats() {
		if was[s.name()] && s.state != 'Z' && s.state != 'X' { // orphans are not reaped here
			alive = append(alive, fmt.Sprintf("%d %s (%s)", s.pid, s.cmdline, string(s.state)))
		}
	}
	return alive
}

// OwnMachine returns the command line that starts a program with a boot ID of its own. Without that, nodes on
// one kernel would announce that they share a host.
func OwnMachine(t *testing.T, program string, args ...string) []string {
	t.Helper()
	id, err := os.ReadFile("/proc/sys/kernel/random/uuid")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "boot_id")
	if err := os.WriteFile(file, id, 0o600); err != nil {
		t.Fatal(err)
	}
	// "ip netns exec" has given the process mounts of its own.
	return append([]string{"sh", "-c", `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`, file, program}, args...)
}
