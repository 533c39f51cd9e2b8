//go:build system && linux

package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/steady"
)

// A submitted is the job of a siege, as its users see it.
type submitted struct {
	r      *rig
	plan   *siege
	home   *nodes.Process
	dir    string
	id     string
	shown  map[int]control.Task // outcomes that the home has shown
	starts map[int]int          // of their commands by then
	lives  []bool               // of the home: whether an outcome came in it
	first  int                  // outcomes that the home showed first in its present life; -1: none yet
}

// besiege is a round with a submitted job.
func (r *rig) besiege(t *testing.T, p *siege) {
	t.Log(p)
	dir := filepath.Join(t.TempDir(), fmt.Sprint("round", p.seed))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	nodes.Assemble(t, r.members, nil)
	begun := time.Now()
	s := &submitted{r: r, plan: p, home: r.members[p.home], dir: dir, shown: make(map[int]control.Task), starts: make(map[int]int)}
	r.ends = func(member int) {
		if r.members[member] == s.home {
			s.lives, s.first = append(s.lives, len(s.shown) > s.first), -1
		}
	}
	s.submit(t)
	if p.hasty {
		s.hit(t, fault{kind: killed, a: p.home}, false)
	}
	wait, attach := s.follow(t, 0, "wait"), s.follow(t, 0, "attach", "-k")
	logs := s.follow(t, 0, "logs", "-f", "-k")
	var cancel *follower
	if p.cancels > 0 {
		cancel = s.follow(t, p.cancels, "cancel")
	}
	small := s.submitMore(t, wait.over)
	for i, b := range p.blows {
		select {
		case <-time.After(b.at):
			s.hit(t, b, p.copies && i == len(p.blows)-1)
		case <-wait.over:
		}
	}
	s.finish(t, wait, attach, logs, cancel)
	t.Logf("took %v", time.Since(begun).Round(time.Millisecond))
	small.judge(t)
	r.nothingLeft(t, dir, settle)
	r.neverTwice(t, dir)
	s.ranOnce(t)
	r.waitIdle(t)
	r.count("rounds with a submitted job", 1)
}

// filch returns a command that asks the home, on its machine.
func (s *submitted) filch(args ...string) *exec.Cmd {
	cmd := s.home.In(append([]string{s.r.filch}, args...)...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "FILCH_SOCKET="+s.home.Socket())
	return cmd
}

func (s *submitted) submit(t *testing.T) {
	args := []string{"submit"}
	if s.plan.copies {
		args = append(args, "--copies", fmt.Sprint(members-1))
	}
	if s.plan.unattended {
		args = append(args, "--takeover-after", "10s")
	}
	args = append(args, "--", s.r.work+" "+s.dir+" {}", ":::")
	for i, d := range s.plan.tasks {
		args = append(args, fmt.Sprintf("%d %d", i+1, d.Milliseconds()))
	}
	cmd := s.filch(args...)
	var said bytes.Buffer
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("filch submit: %v\n%s", err, &said)
	}
	s.id = strings.TrimSpace(string(out))
}

// A follower is a command that asks for the job, once its home is there, and goes on after restarts.
type follower struct {
	verb      string
	out, said bytes.Buffer
	over      chan struct{} // closed when it has ended
	code      int
}

func (s *submitted) follow(t *testing.T, after time.Duration, verb string, flags ...string) *follower {
	f := &follower{verb: verb, over: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(func() { cancel(); <-f.over })
	go func() {
		defer close(f.over)
		select {
		case <-time.After(after):
		case <-ctx.Done():
		}
		for ctx.Err() == nil {
			f.out.Reset()
			f.said.Reset()
			cmd := s.filch(append(append([]string{verb}, flags...), s.id)...)
			cmd.Stdout, cmd.Stderr = &f.out, &f.said
			if f.code = -1; cmd.Start() != nil {
				return
			}
			stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
			_ = cmd.Wait() // the code says it
			stop()
			if f.code = cmd.ProcessState.ExitCode(); !f.neverBegan() {
				return
			}
		}
	}()
	return f
}

// neverBegan reports whether the home was away when the command asked for the job: that is an error, since no node may run there.
func (f *follower) neverBegan() bool {
	said := f.said.String()
	return f.code == 255 && f.out.Len() == 0 && !strings.Contains(said, "the job survives a restart") &&
		(strings.Contains(said, "does not answer") || strings.Contains(said, "no node"))
}

// small are jobs of one command, submitted one after the other while the home fails.
type small struct {
	s       *submitted
	ids     []string
	refused int
	over    chan struct{}
}

// submitMore submits such jobs until the large one is over.
func (s *submitted) submitMore(t *testing.T, until <-chan struct{}) *small {
	m := &small{s: s, over: make(chan struct{})}
	go func() {
		defer close(m.over)
		for i := 1000; ; i++ {
			if out, err := s.filch("submit", "--", s.r.work+" "+s.dir+" {}", ":::", fmt.Sprint(i, " 20")).Output(); err == nil {
				m.ids = append(m.ids, strings.TrimSpace(string(out)))
			} else {
				m.refused++
			}
			select {
			case <-until:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	t.Cleanup(func() { <-m.over })
	return m
}

// judge fails unless each job that has got a name is done.
func (m *small) judge(t *testing.T) {
	<-m.over
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, id := range m.ids {
		_, _ = m.s.home.Client().Continue(ctx, id) // a job that waited behind others has come back paused, too
		if j, err := m.s.home.Client().Wait(ctx, id); err != nil || j.State != control.JobDone {
			t.Errorf("job %s had its name, and now: %+v, %v", id, j, err)
		}
	}
	m.s.r.count("small jobs done", len(m.ids))
	m.s.r.count("small jobs refused", m.refused)
}

// hit is one blow. What the home shows just before it is what has to be there afterwards.
func (s *submitted) hit(t *testing.T, b fault, taken bool) {
	s.look(t)
	end := s.r.begin(t, b)
	was := s.id
	if taken && s.plan.unattended {
		s.awaitMove(t, s.r.members[(b.a+1)%members])
	} else if taken {
		s.take(t, s.r.members[(b.a+1)%members])
	}
	time.Sleep(b.lasts) // the plan says when it is back
	if taken && !b.kind.ends() && b.kind != frozen {
		now := s.id
		s.id = was
		s.look(t) // the home has the job as it was, and does not know better
		s.id = now
	}
	end()
	s.look(t)
}

// awaitMove waits until a member finds the job under a new ID. The round goes on using the old one.
func (s *submitted) awaitMove(t *testing.T, at *nodes.Process) {
	var last string
	steady.Until(t, "the job has moved by itself", func() bool {
		d, err := at.Client().Job(t.Context(), s.id, 0, 0)
		last = fmt.Sprint(d.ID, err)
		return err == nil && d.ID != s.id
	}, &last)
	s.r.count("jobs that moved by themselves", 1)
}

// take has another member go on with the job, as soon as that member knows that the home is gone.
func (s *submitted) take(t *testing.T, by *nodes.Process) {
	late := time.Now().Add(time.Minute)
	for {
		cmd := by.In(s.r.filch, "take", s.id)
		cmd.Env = append(os.Environ(), "FILCH_SOCKET="+by.Socket())
		var said bytes.Buffer
		cmd.Stderr = &said
		out, err := cmd.Output()
		if err == nil {
			s.id = strings.TrimSpace(string(out))
			return
		}
		if time.Now().After(late) {
			t.Fatalf("filch take %s at %s: %v\n%s", s.id, by.Name, err, &said)
		}
		time.Sleep(200 * time.Millisecond) // there is no event for it
	}
}

// look compares what the home shows with what it has shown before. It has a paused job go on.
func (s *submitted) look(t *testing.T) control.JobDetail {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	d, err := s.allTasks(ctx)
	for refusal := new(control.Error); errors.As(err, &refusal) && refusal.Status >= http.StatusInternalServerError && ctx.Err() == nil; {
		time.Sleep(100 * time.Millisecond) // the home looks for the nodes that have a copy, or that have taken the job
		d, err = s.allTasks(ctx)
	}
	if err != nil {
		t.Fatalf("the home of %s does not have it: %v", s.id, err)
	}
	now := make(map[int]control.Task)
	for _, one := range d.Page {
		if one.Ended != nil {
			now[one.Index] = one
		}
	}
	started := count(events(s.dir), "began")
	for i, was := range s.shown {
		if is, ok := now[i]; !ok || !same(was, is) {
			t.Errorf("task %d was shown as %+v, and now as %+v", i, was, is)
		}
	}
	for i, one := range now {
		if _, ok := s.shown[i]; !ok {
			if s.shown[i] = one; one.State != control.TaskCancelled { // else it may be about to begin at a peer
				s.starts[i] = started[i+1]
			}
		}
	}
	if s.first < 0 {
		s.first = len(now)
	}
	if d.Paused != "" {
		s.r.count("jobs that came back paused", 1)
		if last := s.lives[max(0, len(s.lives)-3):]; len(last) < 3 || slices.Contains(last, true) {
			t.Errorf("the job came back paused (%s), and lives of its home with an outcome are %v", d.Paused, s.lives)
		}
		if _, err := s.home.Client().Continue(ctx, s.id); err != nil {
			t.Errorf("continue: %v", err)
		}
	}
	return d
}

// allTasks returns the job with all pages of its tasks.
func (s *submitted) allTasks(ctx context.Context) (d control.JobDetail, err error) {
	const pageSize = 1000
	for {
		earlier := d.Page
		d, err = s.home.Client().Job(ctx, s.id, d.Next, pageSize)
		d.Page = append(earlier, d.Page...)
		if err != nil || d.Next == 0 {
			return d, err
		}
	}
}

// same reports whether two answers say the same outcome.
func same(a, b control.Task) bool {
	return a.State == b.State && (a.State == control.TaskCancelled || *a.Exit == *b.Exit) && a.Reason == b.Reason && a.HostID == b.HostID && a.Ended.Equal(*b.Ended)
}

// withoutCancelledOutput removes the lines of cancelled tasks, which may have printed their result just before they were stopped.
func (s *submitted) withoutCancelledOutput(output string) string {
	for i := range s.plan.tasks {
		if s.shown[i].State == control.TaskCancelled {
			output = strings.Replace(output, fmt.Sprintf("result of %d is %d\n", i+1, nodes.Sum(i+1)), "", 1)
		}
	}
	return output
}

// finish waits until all commands that follow the job have ended, and checks what they say.
func (s *submitted) finish(t *testing.T, wait, attach, logs, cancel *follower) {
	late := time.After(perRound)
	for _, f := range []*follower{cancel, wait, attach, logs} {
		if f == nil {
			continue
		}
		select {
		case <-f.over:
		case <-late:
			t.Fatalf("filch %s hangs: %+v\n%s", f.verb, s.look(t).Job, &f.said)
		}
	}
	d := s.look(t)
	var want strings.Builder
	for i := range s.plan.tasks {
		if one := s.shown[i]; one.State == control.TaskDone {
			fmt.Fprintf(&want, "result of %d is %d\n", i+1, nodes.Sum(i+1))
		} else if cancel == nil || one.State != control.TaskCancelled {
			t.Errorf("task %d has ended as %+v", i, one)
		}
	}
	bad := d.Tasks - d.Done
	for _, f := range []struct {
		*follower
		code int
		out  string
	}{{wait, min(1, bad), ""}, {attach, min(101, bad), want.String()}, {logs, 0, want.String()}} {
		if f.follower.code != f.code || s.withoutCancelledOutput(f.follower.out.String()) != f.out {
			t.Errorf("filch %s: exit %d, not %d: printed\n%s\nnot\n%s\n%s", f.verb, f.follower.code, f.code, &f.follower.out, f.out, &f.said)
		}
	}
	if cancel != nil {
		t.Logf("cancel: %s; %d of %d tasks were done", strings.TrimSpace(cancel.out.String()), d.Done, d.Tasks)
		if strings.TrimSpace(cancel.out.String()) == "stopped" {
			started := count(events(s.dir), "began")
			for i := range s.plan.tasks {
				s.starts[i] = started[i+1]
			}
		}
		if cancel.code != 0 {
			t.Errorf("filch cancel: exit %d: %s%s", cancel.code, &cancel.out, &cancel.said)
		}
	}
	s.r.count("submitted commands with their outcome", d.Tasks)
}

// ranOnce fails if a command ran again after its outcome was shown.
func (s *submitted) ranOnce(t *testing.T) {
	for i, n := range count(events(s.dir), "began") {
		if was, ok := s.starts[i-1]; ok && was != n {
			t.Errorf("task %d has ended and started again: %d times by then, and %d in all", i-1, was, n)
		}
		s.r.count("starts of submitted commands", n)
	}
}
