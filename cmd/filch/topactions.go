package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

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
	const answers = "   y does it, any other key does not"
	room := width - ansi.StringWidth(a.verb+"  "+a.extent+"?")
	question := strings.TrimSpace(a.verb+" "+shortened(plain(a.name), max(room, leastName))+" "+a.extent) + "?"
	return []string{yellow.on(question), "= " + shortened(a.command, max(width-len(answers)-2, 2*goodName)) + answers}
}

// topDone is the result of an action, for the user.
type topDone string

// topPatience is how long an action may take to be accepted.
const topPatience = 10 * time.Second

// answer takes the key that follows a question.
func (m *topModel) answer(key string) tea.Cmd {
	asked, ctx := m.asks, m.ctx
	if m.asks = nil; key != "y" {
		m.said = "not done"
		return nil
	}
	m.said = "asking …"
	return func() tea.Msg {
		ctx, cancel := context.WithTimeout(ctx, topPatience)
		defer cancel()
		said, err := asked.do(ctx)
		if err != nil {
			said = "not confirmed: " + err.Error()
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
		return nil, `a "filch run" ends with Ctrl-C in its own terminal`
	}
	return nil, ""
}

func nodeAction(client *control.Client, node *control.Member, key string) *topAction {
	on, name := !node.Cordoned, plain(cmp.Or(node.Name, node.ID))
	cordon := func(verb, command, extent, then string) *topAction {
		return &topAction{verb, name, extent, "filch " + command + " " + name, func(ctx context.Context) (string, error) {
			_, err := client.Cordon(ctx, node.ID, control.Cordoning{On: &on}, 0)
			return name + " " + then, err
		}}
	}
	switch {
	case key == "c" && !on:
		return cordon("Have", "uncordon", "start work again", "starts work again")
	case key == "c":
		return cordon("Have", "cordon", "start nothing more", "starts nothing more")
	case key == "d" && on:
		return cordon("Drain", "drain", "", "starts nothing more; it is empty when no job stands beside it")
	}
	return nil
}

func jobAction(client *control.Client, j *control.Job, home, key string) *topAction {
	short := plain(shortNode(home)) + "/" + shortJob(j.ID)
	switch {
	case key == "x" && j.Ended == nil:
		extent := fmt.Sprintf("with %d of %s open", openTasks(j), tasks(j.Tasks))
		return &topAction{"Cancel job", jobName(j), extent, "filch cancel " + short, func(ctx context.Context) (string, error) {
			_, err := client.Cancel(ctx, j.ID, 0)
			return short + " is cancelled", err
		}}
	case key == "R" && j.Failed > 0:
		return &topAction{"Run", jobName(j), "again: " + tasks(j.Failed) + " that failed", "filch retry --state failed " + short, func(ctx context.Context) (string, error) {
			again, err := client.Retry(ctx, j.ID, control.Retrying{States: []string{control.TaskFailed}})
			return "the failed tasks are job " + shortJob(again.ID) + " now", err
		}}
	}
	return nil
}
