//go:build system

package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// TestRunningTasksSayWhere: a task that runs is called running, with the node that runs it, also where that is a peer;
// the others wait.
func TestRunningTasksSayWhere(t *testing.T) {
	t.Parallel()
	running := make(chan struct{}, 16)
	c := Config{Workers: 1, Functions: map[string]Function{"wait": func(ctx context.Context, _ []byte) ([]byte, error) {
		running <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}}}
	nodes := cluster(t, c, c)
	j, err := nodes[0].SubmitCalls(t.Context(), CallJob{Function: "wait", Args: make([][]byte, 5)})
	if err != nil {
		t.Fatal(err)
	}
	<-running
	<-running // one at each node
	var d control.JobDetail
	steady.Until(t, "the tasks are spread over the nodes", func() bool { // a node may begin with several, and give back what it has not come to
		if d, err = nodes[0].api.Job(t.Context(), j.ID.String(), 0, 100); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, x := range d.Page {
			got = append(got, x.State+" "+x.Host)
			if x.State == control.TaskRunning && x.HostID == "" || x.Exit != nil {
				t.Errorf("%+v", x)
			}
		}
		slices.Sort(got)
		return fmt.Sprint(got) == "[running n0 running n1 waiting  waiting  waiting ]"
	}, &d)
	for _, x := range d.Page {
		if e, err := nodes[1].Explain(t.Context(), x.ID); err != nil || e.State != x.State {
			t.Errorf("explain %s: %v, %s, want %s", x.ID, err, e.State, x.State)
		}
		if o, err := nodes[0].api.Output(t.Context(), j.ID.String(), x.Index); err != nil || o.State != x.State || o.Host != x.Host {
			t.Errorf("output of %s: %v, %+v", x.ID, err, o.Task)
		}
	}
	if _, err := j.Cancel(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestExplainTellsWhyIdleNodesDoNotHelp: while a task waits, and not of one that runs.
func TestExplainTellsWhyIdleNodesDoNotHelp(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, Config{Workers: 1}, Config{Workers: 1})
	until(t, nodes[0], func() bool {
		return slices.ContainsFunc(nodes[0].Members(), func(m Member) bool { return !m.Self && m.FreeCores != nil && *m.FreeCores == 1 })
	})
	j, err := nodes[0].SubmitCommands(t.Context(), CommandJob{Anywhere: true, Umask: -1, Commands: []Command{{Line: "sleep 600"}, {Line: "sleep 600"}}})
	if err != nil {
		t.Fatal(err)
	}
	for task, want := range map[string][]control.Unable{
		j.ID.String() + "/0": {},
		j.ID.String() + "/1": {{Nodes: 1, Name: "n1", Reason: "it does not accept commands", Hint: "start a node with filch up --accept exec"}},
	} {
		e, err := nodes[1].Explain(t.Context(), task)
		if err != nil || e.Unable == nil || !slices.Equal(e.Unable, want) || e.Hopeless != "" {
			t.Errorf("%s: %v, %+v %q, want %+v", task, err, e.Unable, e.Hopeless, want)
		}
	}
	if c, err := j.Cancel(t.Context()); err != nil || !c.Stopped {
		t.Errorf("%+v, %v", c, err)
	}
}

// TestWhyNoFurtherTaskStarts is told while some run, and not once all have started.
func TestWhyNoFurtherTaskStarts(t *testing.T) {
	t.Parallel()
	end := make(chan struct{})
	n := cluster(t, Config{Workers: 1, Functions: map[string]Function{"wait": func(context.Context, []byte) ([]byte, error) { <-end; return nil, nil }}})[0]
	j, err := n.SubmitCalls(t.Context(), CallJob{Function: "wait", Args: make([][]byte, 2)})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"cores: 1 of 1 on n0 in use by this job's other tasks", ""} {
		var v control.JobDetail
		steady.Until(t, fmt.Sprintf("one task runs and the next one waits for %q", want), func() bool {
			var err error
			if v, err = n.api.Job(t.Context(), j.ID.String(), 0, 1); err != nil {
				t.Fatal(err)
			}
			return v.Running == 1 && strings.HasPrefix(v.NextWaits, want) && (v.NextWaits == "") == (want == "")
		}, &v)
		end <- struct{}{}
	}
	if err := j.Wait(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestAFinishedJobStillSaysThatItGotFewerCores checks the notice after a job that was too short for anybody to see it run.
func TestAFinishedJobStillSaysThatItGotFewerCores(t *testing.T) {
	t.Parallel()
	functions := map[string]Function{"nothing": func(context.Context, []byte) ([]byte, error) { return nil, nil }}
	nodes := cluster(t, Config{Workers: 1, Functions: functions}, Config{Workers: 4, Functions: functions})
	nodes[1].work.setCordon(true)
	until(t, nodes[0], func() bool {
		return slices.ContainsFunc(nodes[0].Members(), func(m Member) bool { return m.Cordoned && m.Cores == 4 })
	})
	j, err := nodes[0].SubmitCalls(t.Context(), CallJob{Function: "nothing", Args: make([][]byte, 1), Common: Common{Cores: 4}})
	if err == nil {
		err = j.Wait(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if d, err := nodes[0].api.Job(t.Context(), j.ID.String(), 0, 1); err != nil || !strings.Contains(d.Notice, "ask for 4 cores run with fewer on n0") {
		t.Errorf("the notice is %q, and the error %v", d.Notice, err)
	}
}
