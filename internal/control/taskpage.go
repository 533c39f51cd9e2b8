package control

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// maxScannedTasks limits how many tasks are scanned for one page that is filtered. The client continues from
// the index where the scan stopped.
const maxScannedTasks = 20 * maxPageSize

// taskPage returns up to most tasks of a job, starting at index from. states is a comma-separated list of the task
// states to include, or "" for all. find has the words that each task must match.
func (s *Server) taskPage(ctx context.Context, id string, from, most int, states, find string) (JobDetail, error) {
	wanted := strings.Split(states, ",")
	for _, one := range wanted {
		if states != "" && !slices.Contains([]string{TaskWaiting, TaskRunning, TaskDone, TaskFailed, TaskCancelled}, one) {
			return JobDetail{}, badRequest("state: unknown task state %q", truncateForQuoting(one))
		}
	}
	words := strings.Fields(strings.ToLower(find))
	if states == "" && len(words) == 0 || most == 0 {
		return s.backend.Job(ctx, id, from, most)
	}
	found := []Task{}
	for end := from + maxScannedTasks; ; {
		d, err := s.backend.Job(ctx, id, from, maxPageSize)
		if err != nil {
			return d, err
		}
		for _, t := range d.Page {
			if len(found) == most {
				d.Next = t.Index
				break
			}
			if (states == "" || slices.Contains(wanted, t.State)) && t.matches(words) {
				found = append(found, t)
			}
		}
		if from = d.Next; from == 0 || len(found) == most || from >= end {
			d.Page = found
			return d, nil
		}
	}
}

// matches reports whether each of the lower-case words is the task's index or state, or a part of its command, node or reason.
func (t *Task) matches(words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool {
		return word != strconv.Itoa(t.Index) && word != t.State && !strings.Contains(strings.ToLower(t.Runs+" "+t.Host+" "+t.Reason), word)
	})
}

// TasksIn is like Job, but returns only tasks that are in the given states and match the words in find. A page may be empty
// even though Next is not 0.
func (c *Client) TasksIn(ctx context.Context, id string, from, most int, states []string, find string) (JobDetail, error) {
	q := url.Values{"from": {strconv.Itoa(from)}, "limit": {strconv.Itoa(most)}, "state": {strings.Join(states, ",")}, "find": {find}}
	return callJobEndpoint[JobDetail](ctx, c, http.MethodGet, id, "", q)
}
