package top

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// A topAction is a change that a key of "filch top" proposes. It happens after a y.
type topAction struct {
	verb, name, extent string // the question; a narrow screen shortens the name
	command            string // that does the same
	do                 func(context.Context) (said string, err error)
}

// lines returns the question and the command.
func (a *topAction) lines(width int) []string {
	const answers = "   y confirms, any other key aborts"
	room := width - ansi.StringWidth(a.verb+"  "+a.extent+"?")
	question := strings.TrimSpace(a.verb+" "+render.ShortenMiddle(render.Sanitize(a.name), max(room, render.MinNameWidth))+" "+a.extent) + "?"
	return []string{render.Yellow.Apply(question), "= " + render.ShortenMiddle(a.command, max(width-len(answers)-2, 2*render.PreferredNameWidth)) + answers}
}

// topDone is the result of an action, for the user.
type topDone string

// topPatience is how long an action may take to be accepted.
const topPatience = 10 * time.Second

// answer takes the key that follows a question.
func (m *topModel) answer(key string) tea.Cmd {
	asked, ctx := m.asks, m.ctx
	if m.asks = nil; key != "y" {
		m.said = "nothing was changed"
		return nil
	}
	m.said = "sending the request …"
	return func() tea.Msg {
		ctx, cancel := context.WithTimeout(ctx, topPatience)
		defer cancel()
		said, err := asked.do(ctx)
		if err != nil {
			said = "the node did not confirm: " + err.Error()
		}
		return topDone(said)
	}
}

// action returns what a key proposes for a row, or why that cannot be done.
func (m *topModel) action(r *topRow, key string) (_ *topAction, refusal string) {
	switch {
	case r.node != nil:
		return nodeAction(m.client, r.node, key), ""
	case r.job != nil:
		return jobAction(m.client, r.job, r.home, key), ""
	case key == "x" && r.opens != nil && r.opens.run != "":
		return nil, `to stop a "filch run", press Ctrl-C in its terminal`
	}
	return nil, ""
}

func nodeAction(client *control.Client, node *control.Member, key string) *topAction {
	on, name := !node.Cordoned, render.Sanitize(cmp.Or(node.Name, node.ID))
	cordon := func(verb, command, extent, then string) *topAction {
		return &topAction{verb, name, extent, "filch " + command + " " + name, func(ctx context.Context) (string, error) {
			_, err := client.Cordon(ctx, node.ID, control.Cordoning{On: &on}, 0)
			return name + " " + then, err
		}}
	}
	switch {
	case key == "c" && !on:
		return cordon("Uncordon", "uncordon", "so that it starts tasks again", "can start tasks again")
	case key == "c":
		return cordon("Cordon", "cordon", "so that it starts no new tasks", "starts no new tasks")
	case key == "d" && on:
		return cordon("Drain", "drain", "", "starts no new tasks; it is empty once its running tasks have finished")
	}
	return nil
}

func jobAction(client *control.Client, j *control.Job, home, key string) *topAction {
	short := render.Sanitize(render.ShortNode(home)) + "/" + render.ShortJob(j.ID)
	switch {
	case key == "x" && j.Ended == nil:
		extent := fmt.Sprintf("with %d of %s unfinished", render.OpenTasks(j), render.TaskCount(j.Tasks))
		return &topAction{"Cancel job", render.JobName(j), extent, "filch cancel " + short, func(ctx context.Context) (string, error) {
			_, err := client.Cancel(ctx, j.ID, 0)
			return short + " is cancelled", err
		}}
	case key == "R" && j.Failed > 0:
		return &topAction{"Run", render.JobName(j), "again: " + render.TaskCount(j.Failed) + " that failed", "filch retry --state failed " + short, func(ctx context.Context) (string, error) {
			again, err := client.Retry(ctx, j.ID, control.Retrying{States: []string{control.TaskFailed}})
			return "the failed tasks were resubmitted as job " + render.ShortJob(again.ID), err
		}}
	}
	return nil
}
