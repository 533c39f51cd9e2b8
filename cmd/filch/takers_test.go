package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// asked is a node that answers what it is told to, and notes when it was asked.
type asked struct {
	begun   time.Time
	answers []control.Explanation // the last one for ever
	when    []string
}

func (a *asked) Explain(_ context.Context, task string) (control.Explanation, error) {
	a.when = append(a.when, fmt.Sprint(time.Since(a.begun), " ", task))
	e := a.answers[0]
	if len(a.answers) > 1 {
		a.answers = a.answers[1:]
	}
	return e, nil
}

// TestReasonsOfIdleNodesAreToldOnce, two seconds after the begin, and not at all for what ends sooner.
func TestReasonsOfIdleNodesAreToldOnce(t *testing.T) {
	closed := control.Unable{Nodes: 2, Reason: "they do not accept commands", Hint: "accept them"}
	one := control.Unable{Nodes: 1, Name: "b", Reason: "it does not accept commands", Hint: "accept them"}
	elsewhere := control.Unable{Nodes: 1, Name: "c", Reason: "it does not see /w", Hint: "use --anywhere"}
	for _, c := range []struct {
		lasts   time.Duration
		answers []control.Explanation
		says    []string
		asked   int
		err     string
	}{
		{1900 * time.Millisecond, []control.Explanation{{Unable: []control.Unable{closed}}}, nil, 0, "<nil>"},
		{time.Minute, []control.Explanation{{}, {Unable: []control.Unable{closed}}, {Unable: []control.Unable{one, elsewhere}}}, []string{closed.String(), elsewhere.String()}, 4, "<nil>"},
		{time.Minute, []control.Explanation{{NotBegun: "gpu: 2 of 2 on this node in use by lab"}, {NotBegun: "gpu: 2 of 2 on this node in use by b"}, {}}, []string{"nothing has started yet: gpu: 2 of 2 on this node in use by lab"}, 4, "<nil>"},
		{time.Hour, []control.Explanation{{Hopeless: "no node can"}}, nil, 1, "no node can"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.lasts)
			defer cancel()
			var said []string
			node := &asked{begun: time.Now(), answers: c.answers}
			w := idleWatch{node: node, task: func() (string, bool) { return "run/7", true }, say: func(s string) { said = append(said, s) }}
			err := w.watch(ctx)
			if !slices.Equal(said, c.says) || fmt.Sprint(err) != c.err || err != nil && !errors.As(err, new(*hopelessError)) {
				t.Errorf("after %v: says %q, %v; want %q, %s", c.lasts, said, err, c.says, c.err)
			}
			if len(node.when) != c.asked || c.asked > 0 && node.when[0] != "2s run/7" {
				t.Errorf("after %v: asked %q", c.lasts, node.when)
			}
		})
	}
}

// TestARunNamesTheNodeThatItCannotAsk after two seconds, once; a shorter run is silent.
func TestARunNamesTheNodeThatItCannotAsk(t *testing.T) {
	ann := &control.NotRunningError{Others: []control.Another{{Socket: "/a/control.sock", User: "ann"}}}
	const says = "filch: commands run on this machine only: a node of user ann is running on this machine; its socket is /a/control.sock: run this as ann, or start a node of your own with \"filch up\"\n"
	for _, c := range []struct {
		strangers *control.NotRunningError
		lasts     time.Duration
		says      string
	}{{ann, time.Second, ""}, {ann, time.Minute, says}, {nil, time.Minute, ""}} {
		synctest.Test(t, func(t *testing.T) {
			var said strings.Builder
			end := (&execution{notices: &said, strangers: c.strangers}).nameStrangers()
			time.Sleep(c.lasts)
			end()
			if said.String() != c.says {
				t.Errorf("after %v: %q, want %q", c.lasts, said.String(), c.says)
			}
		})
	}
}

// restarting is a cluster of one node that is down until back.
type restarting struct{ back time.Time }

func (r restarting) Members(context.Context) ([]control.Member, error) {
	state := control.StateAlive
	if time.Now().Before(r.back) {
		state = control.StateFailed
	}
	return []control.Member{{Name: "a", ID: "id-a", Self: true, State: control.StateAlive, Cores: 1},
		{Name: "b", ID: "id-b", State: state, Cores: 1, Kinds: []string{node.KindExec}}}, nil
}

// TestARestartingNodeIsAwaited for ten seconds at most, which the user is told once; another name is no reason to wait.
func TestARestartingNodeIsAwaited(t *testing.T) {
	const says = "waiting up to 10s for b to come back: no other node can run these commands"
	for _, c := range []struct {
		on    string
		after time.Duration // that it is back
		waits time.Duration
		says  []string
	}{
		{"b", 0, 0, nil},
		{"b", 3 * time.Second, 3 * time.Second, []string{says}},
		{"b", time.Minute, 10 * time.Second, []string{says}},
		{"c", time.Minute, 0, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			begun, said := time.Now(), []string(nil)
			s := control.Submission{Demands: control.Demands{Where: control.Where{On: []string{c.on}}}}
			awaitBack(t.Context(), restarting{begun.Add(c.after)}, func(m []control.Member) []string { return awaited(&s, m) },
				func(format string, args ...any) { said = append(said, fmt.Sprintf(format, args...)) })
			if waited := time.Since(begun); waited != c.waits || !slices.Equal(said, c.says) {
				t.Errorf("%+v: waits %v, says %q", c, waited, said)
			}
		})
	}
}
