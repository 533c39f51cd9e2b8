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
	verb, target, detail string // the question; a narrow screen shortens the name
	equivalentCommand    string // that does the same
	execute              func(context.Context) (message string, err error)
}

// promptLines returns the question and the command.
func (a *topAction) promptLines(width int) []string {
	const answers = "   y confirms, any other key aborts"
	room := width - ansi.StringWidth(a.verb+"  "+a.detail+"?")
	question := strings.TrimSpace(a.verb+" "+render.ShortenMiddle(render.Sanitize(a.target), max(room, render.MinNameWidth))+" "+a.detail) + "?"
	return []string{render.Yellow.Apply(question), "= " + render.ShortenMiddle(a.equivalentCommand, max(width-len(answers)-2, 2*render.PreferredNameWidth)) + answers}
}

// actionResultMsg is the result of an action, for the user.
type actionResultMsg string

// requestTimeout is how long an action may take to be accepted.
const requestTimeout = 10 * time.Second

// handleConfirmation takes the key that follows a question.
func (m *topModel) handleConfirmation(key string) tea.Cmd {
	asked, ctx := m.pendingAction, m.ctx
	if m.pendingAction = nil; key != "y" {
		m.statusMessage = "nothing was changed"
		return nil
	}
	m.statusMessage = "sending the request …"
	return func() tea.Msg {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		message, err := asked.execute(ctx)
		if err != nil {
			message = "the node did not confirm: " + err.Error()
		}
		return actionResultMsg(message)
	}
}

// actionForKey returns what a key proposes for a row, or why that cannot be done.
func (m *topModel) actionForKey(r *panelRow, key string) (_ *topAction, refusal string) {
	switch {
	case r.node != nil:
		return nodeAction(m.client, r.node, key), ""
	case r.job != nil:
		return jobAction(m.client, r.job, r.homeNode, key), ""
	case key == "x" && r.detailScreen != nil && r.detailScreen.runJobID != "":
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
