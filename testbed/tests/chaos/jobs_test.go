//go:build system && linux

package chaos

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
)

// A job is the work of a round on one home.
type job struct {
	over     chan struct{} // closed when the job is over
	diesWith int           // the member that is its home; -1: its home is a process of its own
	lost     atomic.Bool   // its home, or its process, was killed
	abandon  func()        // kills its process, if it has one of its own
	judge    func(t *testing.T)
}

func isOver(j *job) bool {
	select {
	case <-j.over:
		return true
	default:
		return false
	}
}

// run starts the commands by a "filch run" on the home's machine. If the plan says so, it saves their results, and a second one with --resume
// completes those of one that was killed.
func (r *rig) run(t *testing.T, p *plan, dir string) *job {
	var input, want strings.Builder
	for i, d := range p.tasks {
		fmt.Fprintf(&input, "%d %d\n", i+1, d.Milliseconds())
		fmt.Fprintf(&want, "result of %d is %d\n", i+1, nodes.Sum(i+1))
	}
	log := filepath.Join(dir, "joblog")
	args := []string{r.filch, "run", "-k", "--joblog", log}
	if p.saves {
		args = append(args, "--resume", "--results", filepath.Join(dir, "results"))
	}
	if slices.ContainsFunc(p.faults, func(f fault) bool { return f.kind == renewed }) {
		args = append(args, "--lost-after", "10s") // suspended commands would wait for a node that never returns
	}
	home := r.members[p.home]
	var out, said bytes.Buffer
	start := func() *exec.Cmd {
		cmd := home.In(append(args, r.work+" "+dir+" {}")...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "FILCH_SOCKET="+home.Socket())
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input.String()), &out, &said
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	cmd := start()
	j := &job{over: make(chan struct{}), diesWith: -1}
	var err error
	go func() {
		err = cmd.Wait()
		close(j.over)
	}()
	j.abandon = func() {
		if !isOver(j) {
			j.lost.Store(true)
		}
		cmd.Process.Kill()
	}
	j.judge = func(t *testing.T) {
		t.Logf("commands: %v, by host: %v", len(p.tasks), tasksByHost(log))
		if j.lost.Load() {
			if r.count("runs killed", 1); !p.saves {
				return
			}
			said.Reset()
			err = start().Wait()
			r.count("runs completed by another one", 1)
		}
		if err != nil {
			t.Errorf("filch run: %v\n%s", err, &said)
		}
		results := out.String()
		if p.saves {
			results = savedResults(t, dir, input.String())
		}
		if results != want.String() {
			t.Errorf("the results are\n%s\nnot\n%s\n%s", results, &want, &said)
		}
		loggedOnce(t, log, len(p.tasks))
		began, ended := count(events(dir), "began"), count(events(dir), "ended")
		for i := range p.tasks {
			if r.count("starts of commands of finished runs", began[i+1]); ended[i+1] == 0 {
				t.Errorf("task %d has a result and never ran to its end", i+1)
			}
			if p.startsOnce && began[i+1] != 1 {
				t.Errorf("task %d began %d times, although the outage was short", i+1, began[i+1])
			}
		}
		r.count("commands with the right result", len(p.tasks))
	}
	return j
}

// savedResults returns what --results has of each input, in their order.
func savedResults(t *testing.T, dir, inputs string) (all string) {
	for input := range strings.Lines(inputs) {
		text, err := os.ReadFile(filepath.Join(dir, "results", "1", strings.TrimSpace(input), "stdout"))
		if err != nil {
			t.Error(err)
		}
		all += string(text)
	}
	return all
}

// call has the caller call the function.
func (r *rig) call(t *testing.T, p *plan, dir string) *job {
	home := r.members[p.caller]
	reply := home.Ask(t, nodes.Request{OneByOne: p.oneByOne, Takes: p.calls, Dir: dir})
	j := &job{over: make(chan struct{}), diesWith: p.caller, abandon: func() {}}
	var got nodes.Reply
	ok := false
	go func() {
		got, ok = <-reply
		close(j.over)
	}()
	j.judge = func(t *testing.T) {
		called, returned := perTask(filepath.Join(dir, "called")), perTask(filepath.Join(dir, "returned"))
		if j.lost.Load() {
			r.count("callers killed", 1)
			return
		}
		if !ok || got.Error != "" {
			t.Fatalf("the calls from n%d: %s", p.caller, got.Error)
		}
		seen, hosts, again := make([]int, len(p.calls)), make(map[string]int), 0
		for _, e := range got.Ends {
			seen[e.Index]++
			hosts[e.Value.Node]++
			if e.Error != "" || e.Value.Sum != nodes.Sum(e.Index) {
				t.Errorf("call %d returned %+v", e.Index, e)
			}
		}
		for i, n := range seen {
			if n != 1 {
				t.Errorf("call %d returned %d times to its caller", i, n)
			}
			if returned[i] == 0 {
				t.Errorf("call %d has a result and never ran to its end", i)
			}
			again += called[i] - 1
		}
		t.Logf("calls: %d, by host %v; %d began once more", len(p.calls), hosts, again)
		r.count("calls with the right result", len(p.calls))
		r.count("calls that began once more", again)
	}
	return j
}

// lines returns the lines of a file, or none if it does not exist.
func lines(file string) (all []string) {
	b, _ := os.ReadFile(file)
	return strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")[:bytes.Count(b, []byte{'\n'})]
}

// perTask counts a file's lines by the number at their beginning.
func perTask(file string) map[int]int {
	count := make(map[int]int)
	for _, l := range lines(file) {
		number, _, _ := strings.Cut(l, " ")
		if i, err := strconv.Atoi(number); err == nil {
			count[i]++
		}
	}
	return count
}

// An event is what a copy of a command recorded about itself.
type event struct {
	task          int
	what, machine string // began, ended, or second: another copy was running
	at            time.Time
}

// events returns what the commands of a round recorded.
func events(dir string) (all []event) {
	for _, line := range lines(filepath.Join(dir, "history")) {
		var e event
		var at int64
		if n, _ := fmt.Sscan(line, &e.task, &e.what, &e.machine, &at); n == 4 {
			e.at = time.Unix(0, at)
			all = append(all, e)
		}
	}
	return all
}

// count counts events of a kind, by task.
func count(all []event, what string) map[int]int {
	n := make(map[int]int)
	for _, e := range all {
		if e.what == what {
			n[e.task]++
		}
	}
	return n
}

// loggedOnce fails unless the job log has each task exactly once.
func loggedOnce(t *testing.T, log string, n int) {
	t.Helper()
	seen := make(map[string]int)
	for _, line := range logLines(log) {
		seen[line[0]]++
	}
	for i := range n {
		if c := seen[strconv.Itoa(i+1)]; c != 1 {
			t.Errorf("task %d is %d times in the job log", i+1, c)
		}
	}
}

// logLines returns the fields of each line of the job log.
func logLines(log string) (all [][]string) {
	for i, line := range lines(log) {
		if fields := strings.Split(line, "\t"); i > 0 && len(fields) > 1 {
			all = append(all, fields)
		}
	}
	return all
}

// tasksByHost counts the tasks of a job log by the host that ran them.
func tasksByHost(log string) map[string]int {
	hosts := make(map[string]int)
	for _, line := range logLines(log) {
		hosts[line[1]]++
	}
	return hosts
}

// nothingLeft fails if a process with the round's directory among its arguments is still alive after patience.
func (r *rig) nothingLeft(t *testing.T, dir string, patience time.Duration) {
	t.Helper()
	late := time.Now().Add(patience)
	for {
		left := processesWith(dir)
		if len(left) == 0 {
			return
		}
		if time.Now().After(late) {
			t.Errorf("left running: %v", left)
			return
		}
		time.Sleep(50 * time.Millisecond) // the end of another process's child is no event here
	}
}

// processesWith lists the processes with text among their arguments.
func processesWith(text string) (found []string) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, f := range all {
		if b, err := os.ReadFile(f); err == nil && bytes.Contains(b, []byte(text)) {
			found = append(found, strings.TrimSpace(string(bytes.ReplaceAll(b, []byte{0}, []byte{' '}))))
		}
	}
	return found
}

// neverTwice fails if two copies of a command ran at once.
func (r *rig) neverTwice(t *testing.T, dir string) {
	t.Helper()
	all := events(dir)
	for i, e := range all {
		switch {
		case e.what != "second":
		case r.excused(all[:i], e):
			r.count("second copies that began while the machine of the first one stood still", 1)
		default:
			t.Errorf("ran twice at the same time: task %d, %v", e.task, all)
		}
	}
}

// waitIdle waits until no member runs a task or waits for one, and fails if that takes longer than settle.
func (r *rig) waitIdle(t *testing.T) {
	t.Helper()
	late := time.Now().Add(settle)
	for {
		busy := ""
		for _, m := range r.members {
			got, err := m.Metrics(t, "running_tasks", "busy_cores", "queue_tasks")
			if err != nil || len(got) != 3 || got["running_tasks"]+got["busy_cores"]+got["queue_tasks"] != 0 {
				busy = fmt.Sprintf("%s: %v, %v", m.Name, got, err)
			}
		}
		if busy == "" {
			return
		}
		if time.Now().After(late) {
			t.Errorf("all is over, and %s", busy)
			return
		}
		time.Sleep(50 * time.Millisecond) // there is no event for an idle node
	}
}
