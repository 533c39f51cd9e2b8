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
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// A topAction is a change to the cluster that the user has requested with a key. It runs once the user confirms it.
type topAction struct {
	verb, target, detail string // parts of the prompt; a narrow terminal shortens the target
	equivalentCommand    string // the filch command that has the same effect
	execute              func(context.Context) (message string, err error)
}

// promptLines returns two lines: the confirmation prompt and the equivalent command.
func (a *topAction) promptLines(width int) []string {
	const answers = "   y confirms, any other key aborts"
	room := width - ansi.StringWidth(a.verb+"  "+a.detail+"?")
	question := strings.TrimSpace(a.verb+" "+render.ShortenMiddle(render.Sanitize(a.target), max(room, render.MinNameWidth))+" "+a.detail) + "?"
	return []string{render.Yellow.Apply(question), "= " + render.ShortenMiddle(a.equivalentCommand, max(width-len(answers)-2, 2*render.PreferredNameWidth)) + answers}
}

// An actionResultMsg carries the message to show after an action has completed or failed.
type actionResultMsg string

// requestTimeout limits the request of an action, and each request for a job's tasks or a task's output.
const requestTimeout = 10 * time.Second

// handleConfirmation handles the key that answers a confirmation prompt. "y" runs the pending action, and any other key
// discards it.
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

// actionForKey returns the action that a key requests for a row, or nil if there is none. In that case, refusal may
// hold an explanation for the user.
func (m *topModel) actionForKey(r *panelRow, key string) (_ *topAction, refusal string) {
	switch {
	case r.node != nil:
		return nodeAction(m.client, r.node, key), ""
	case r.task != nil:
		return taskAction(m.client, &m.screen, r.task, m.cluster.members.value, key), ""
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
		extent := fmt.Sprintf("with %d of %s unfinished", render.OpenTasks(j), plural.Count(j.Tasks, "task"))
		return &topAction{"Cancel job", render.JobName(j), extent, "filch cancel " + short, func(ctx context.Context) (string, error) {
			answer, err := client.Cancel(ctx, j.ID, 0)
			return cancelMessage(short, answer), err
		}}
	case key == "R" && j.Failed > j.Recovered:
		return &topAction{"Run", render.JobName(j), "again: " + plural.Count(j.Failed-j.Recovered, "task") + " that failed", "filch retry --state failed " + short, func(ctx context.Context) (string, error) {
			again, err := client.Retry(ctx, j.ID, control.Retrying{States: []string{control.TaskFailed}})
			return "the failed tasks were resubmitted as job " + render.ShortJob(again.ID), err
		}}
	}
	return nil
}

// taskAction is like jobAction for a task in the list that screen shows.
func taskAction(client *control.Client, screen *screenState, t *control.Task, members []control.Member, key string) *topAction {
	jobID, tasks := screen.jobID, control.Tasks{{First: t.Index, Last: t.Index}}
	short := fmt.Sprint(render.QualifiedJobRef(members, jobID), "/", t.Index)
	switch {
	case key == "x" && t.Ended == nil:
		return &topAction{fmt.Sprint("Cancel task ", t.Index, " of"), screen.title, "", "filch cancel " + short, func(ctx context.Context) (string, error) {
			answer, err := client.CancelTasks(ctx, jobID, tasks, requestTimeout/2)
			return cancelMessage(short, answer), err
		}}
	case key == "R" && isRetryable(t):
		return &topAction{fmt.Sprint("Run task ", t.Index, " of"), screen.title, "again", "filch retry " + short, func(ctx context.Context) (string, error) {
			again, err := client.Retry(ctx, jobID, control.Retrying{Tasks: tasks})
			return "the task was resubmitted as job " + render.ShortJob(again.ID), err
		}}
	}
	return nil
}

func isRetryable(t *control.Task) bool {
	return t.State == control.TaskFailed || t.State == control.TaskCancelled
}

func cancelMessage(target string, answer control.Cancelled) string {
	if answer.AlreadyFinished {
		return target + " had already finished"
	}
	return target + " is cancelled"
}
