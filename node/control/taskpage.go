package control

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// mostSearched is how many tasks are looked at for one page of those in a state; a client goes on where that ended.
const mostSearched = 20 * maxPage

// taskPage returns at most most tasks of a job from an index on: those in one of the states, with commas between them, or all.
func (s *Server) taskPage(ctx context.Context, id string, from, most int, states string) (JobDetail, error) {
	wanted := strings.Split(states, ",")
	for _, one := range wanted {
		if states != "" && !slices.Contains([]string{TaskWaiting, TaskRunning, TaskDone, TaskFailed, TaskCancelled}, one) {
			return JobDetail{}, badRequest("state: a task is never %q", clip(one))
		}
	}
	if states == "" || most == 0 {
		return s.jobs.Job(ctx, id, from, most)
	}
	found := []Task{}
	for end := from + mostSearched; ; {
		d, err := s.jobs.Job(ctx, id, from, maxPage)
		if err != nil {
			return d, err
		}
		for _, t := range d.Page {
			if len(found) == most {
				d.Next = t.Index
				break
			}
			if slices.Contains(wanted, t.State) {
				found = append(found, t)
			}
		}
		if from = d.Next; from == 0 || len(found) == most || from >= end {
			d.Page = found
			return d, nil
		}
	}
}

// TasksIn is Job with only the tasks that are in one of the states. A page may be empty although Next is not 0.
func (c *Client) TasksIn(ctx context.Context, id string, from, most int, states []string) (JobDetail, error) {
	q := url.Values{"from": {strconv.Itoa(from)}, "limit": {strconv.Itoa(most)}, "state": {strings.Join(states, ",")}}
	return ofJob[JobDetail](ctx, c, http.MethodGet, id, "", q)
}
