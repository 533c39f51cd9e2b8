package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/node/control"
)

// newHistoryCmd is `filch history`.
func newHistoryCmd() *cobra.Command {
	var (
		local  localNode
		output outputFormat
		when   period
		owner  ownerFilter
		job    string
	)
	c := &cobra.Command{
		Use:   "history [flags] [node…]",
		Short: "List the work that nodes ran in the last day",
		Long: `List the work that nodes ran in the last day, with one row for each node and job. Without NODE,
filch asks all nodes.

Each node records the tasks that it ran. The list therefore includes jobs whose home node is gone, but omits the
work of nodes that are down.

  TASKS      how many times a task was started, including retries
  CORE-TIME  the total time for which these tasks occupied cores
  LOST       how many of them were running when their node was killed

If a task overlaps the requested period, its whole run time is counted, including the part outside the period. To
see the same data as a timeline, use "filch trace --node".`,
		Example: `  filch history web3 --at 1h
  filch history --job sky-stack
  filch history --since 03:00 --until 04:00 --tenant lab`,
		Args:              arguments(0, math.MaxInt, "node names"),
		ValidArgsFunction: local.completeNodes(0),
		RunE: func(c *cobra.Command, nodes []string) error {
			ctx := contextOf(c)
			client, err := local.find(ctx)
			if err != nil {
				return err
			}
			all, err := readHistory(ctx, client, nodes, job, &when)
			if err != nil {
				return err
			}
			for i := range all.Nodes {
				h := &all.Nodes[i]
				h.Spans = slices.DeleteFunc(h.Spans, func(s control.Span) bool { j := jobOfSpan(h, &s); return !owner.has(j.User, j.Tenant) })
			}
			members, err := client.Members(ctx)
			if err != nil {
				return err
			}
			return output.write(c.OutOrStdout(), all, func() string {
				text := standardPaper(false).historyTable(all, members, time.Now())
				if job != "" && !slices.ContainsFunc(all.Nodes, func(h control.History) bool { return len(h.Spans) > 0 }) {
					text += fmt.Sprintf("no task of job %s ran in this period: omit --job to see the names of all jobs\n", plain(job))
				}
				return text + historyGaps(all, &when)
			})
		},
	}
	local.register(c)
	output.register(c)
	when.register(c)
	owner.register(c)
	c.Flags().Var((*givenText)(&job), "job",
		"list only the tasks of `JOB`; a name selects all jobs and runs with that name")
	completeFlag(c, "job", local.completeJobs(0))
	return c
}

// readHistory asks some nodes what they ran, or all nodes if none is named. It fails if none of them answers.
func readHistory(ctx context.Context, client *control.Client, nodes []string, job string, when *period) (all control.Histories, err error) {
	q := control.HistoryQuery{Nodes: nodes, All: len(nodes) == 0}
	if q.From, q.To, err = when.bounds(); err != nil {
		return all, err
	}
	if q.Job, err = jobInHistory(ctx, client, job); err != nil {
		return all, err
	}
	if all, err = client.History(ctx, q); err == nil && len(all.Nodes) == 0 && len(all.Silent) > 0 {
		err = fmt.Errorf("%s: %s", nodeCell(all.Silent[0].Node).text, plain(all.Silent[0].Why))
	}
	return all, needsUpgrade(err, "keep a history")
}

// jobInHistory returns the whole ID of the job that a word names, or the word if it is a name. NODE/START.NUMBER needs no answer of the job's home.
func jobInHistory(ctx context.Context, client *control.Client, word string) (string, error) {
	if _, run, _ := strings.Cut(word, "/"); strings.HasPrefix(run, "run-") { // as the table of failures calls it
		run, _, _ = strings.Cut(run, "/")
		failures, err := client.Failures(ctx, time.Time{})
		if i := slices.IndexFunc(failures.Jobs, func(j control.FailedJob) bool { return strings.HasPrefix(j.Run, run) }); err == nil && i >= 0 {
			return failures.Jobs[i].ID, nil
		}
	}
	s := parseSelector(word)
	if s.slash || !namesJobs(s.jobs) {
		return word, nil
	}
	if s.job() == "" {
		one, err := pickOne(ctx, client, word)
		return one.id, err
	}
	members, err := client.Members(ctx)
	for _, m := range members {
		if id := m.ID + "/" + s.jobs; m.Self && s.node == "" || m.Name == s.node && jobInCluster(members, id) == word {
			return id, nil
		}
	}
	return word, err
}

// jobOfSpan returns the job of a span.
func jobOfSpan(h *control.History, s *control.Span) control.ActiveJob {
	if s.Job < 0 || s.Job >= len(h.Jobs) {
		return control.ActiveJob{Name: control.Others}
	}
	return h.Jobs[s.Job]
}

// A stint is all that one node ran of one job.
type stint struct {
	control.ActiveJob
	from, to    time.Time
	tasks       map[string]int // by state
	coreSeconds float64
}

// stintsOf sums up the spans of a node by job, in the order of their first starts.
func stintsOf(h *control.History) (all []*stint) {
	byJob := make(map[int]*stint)
	for _, s := range h.Spans {
		sum := byJob[s.Job]
		if sum == nil {
			sum = &stint{ActiveJob: jobOfSpan(h, &s), from: s.Start, tasks: make(map[string]int)}
			byJob[s.Job], all = sum, append(all, sum)
		}
		if end := s.Start.Add(time.Duration(s.Seconds * float64(time.Second))); end.After(sum.to) {
			sum.to = end
		}
		sum.tasks[s.State] += int(s.Tasks)
		sum.coreSeconds += s.CoreSeconds
	}
	return all
}

var historyColumns = []column{
	{head: "NODE", yield: itsMiddle}, {head: "JOB", yield: itsMiddle, spare: 1}, nameColumn, {head: "FROM"}, {head: "TO"}, {head: "TASKS"}, {head: "FAILED"}, {head: "LOST", ifAny: true},
	{head: "CORE-TIME", spare: 5}, userColumn, tenantColumn, runsColumn,
}

func (p paper) historyTable(all control.Histories, members []control.Member, now time.Time) string {
	var rows [][]cell
	for i := range all.Nodes {
		h := &all.Nodes[i]
		for _, s := range stintsOf(h) {
			to, sum := clockOf(s.to, now), 0
			if s.tasks[control.TaskRunning] > 0 {
				to = "now"
			}
			for _, n := range s.tasks {
				sum += n
			}
			job := jobInCluster(members, s.ID)
			if home, number, _ := strings.Cut(job, "/"); number != "" {
				job = shortNode(home) + "/" + number
			}
			rows = append(rows, []cell{
				nodeCell(h.Node), textCell(job), textCell(control.NameOrProgram(s.Name, s.Runs)), {text: clockOf(s.from, now)}, {text: to},
				countCell(sum), failedCell(s.tasks[control.TaskFailed]), {text: number(s.tasks[control.SpanLost])}, {text: roughly(s.coreSeconds)},
				textCell(s.User), textCell(s.Tenant), textCell(clipped(s.Runs)),
			})
		}
	}
	return p.table(historyColumns, rows)
}

// historyGaps says what a history lacks of the period that was asked for.
func historyGaps(all control.Histories, when *period) (text string) {
	from, _, _ := when.bounds()
	var short []string
	for _, h := range all.Nodes {
		if !from.IsZero() && h.Since.After(from) {
			short = append(short, nodeCell(h.Node).text+" since "+clockOf(h.Since, time.Now()))
		}
		if h.More > 0 {
			text += fmt.Sprintf("%s ran earlier tasks that are not shown: choose a shorter period with --at or --until\n", nodeCell(h.Node).text)
		}
	}
	if len(short) > 0 {
		text += "the history of these nodes covers only part of the period: " + someOf(short) + "\n"
	}
	return text + silentText(all.Silent, "cannot show this node's history")
}
