package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// JobOfSpan returns the job to which a span of a node's history belongs.
func JobOfSpan(h *control.History, s *control.Span) control.ActiveJob {
	if s.Job < 0 || s.Job >= len(h.Jobs) {
		return control.ActiveJob{Name: control.Others}
	}
	return h.Jobs[s.Job]
}

// A jobSummary sums up the tasks of one job that one node ran.
type jobSummary struct {
	control.ActiveJob
	firstStart, lastEnd time.Time
	tasksByState        map[string]int
	coreSeconds         float64
}

// summarizeByJob sums up the spans of a node's history by job. The jobs are in the order in which they first started.
func summarizeByJob(h *control.History) (all []*jobSummary) {
	byJob := make(map[int]*jobSummary)
	for _, s := range h.Spans {
		sum := byJob[s.Job]
		if sum == nil {
			sum = &jobSummary{ActiveJob: JobOfSpan(h, &s), firstStart: s.Start, tasksByState: make(map[string]int)}
			byJob[s.Job], all = sum, append(all, sum)
		}
		if end := s.Start.Add(time.Duration(s.Seconds * float64(time.Second))); end.After(sum.lastEnd) {
			sum.lastEnd = end
		}
		sum.tasksByState[s.State] += int(s.Tasks)
		sum.coreSeconds += s.CoreSeconds
	}
	return all
}

var historyColumns = []Column{
	{Head: "NODE", Shorten: CutMiddle}, {Head: "JOB", Shorten: CutMiddle, DropOrder: 1}, nameColumn, {Head: "FROM"}, {Head: "TO"}, {Head: "TASKS"}, {Head: "FAILED"}, {Head: "LOST", OmitIfEmpty: true},
	{Head: "CORE-TIME", DropOrder: 5}, userColumn, tenantColumn, commandColumn,
}

// HistoryTable draws the table of "filch history".
func (p Page) HistoryTable(all control.Histories, members []control.Member, now time.Time) string {
	var rows [][]Cell
	for i := range all.Nodes {
		h := &all.Nodes[i]
		for _, s := range summarizeByJob(h) {
			to, sum := ClockTime(s.lastEnd, now), 0
			if s.tasksByState[control.TaskRunning] > 0 {
				to = "now"
			}
			for _, n := range s.tasksByState {
				sum += n
			}
			job := QualifiedJobRef(members, s.ID)
			if home, number, _ := strings.Cut(job, "/"); number != "" {
				job = ShortNode(home) + "/" + number
			}
			rows = append(rows, []Cell{
				NodeCell(h.Node), TextCell(job), TextCell(control.NameOrProgram(s.Name, s.Runs)), {Text: ClockTime(s.firstStart, now)}, {Text: to},
				CountCell(sum), FailedCell(s.tasksByState[control.TaskFailed]), {Text: dashIfZero(s.tasksByState[control.SpanLost])}, {Text: RoughDuration(s.coreSeconds)},
				TextCell(s.User), TextCell(s.Tenant), commandCell(s.Runs),
			})
		}
	}
	return p.Table(historyColumns, rows)
}

// ClockTime formats a recent time in the local time zone, with its date unless the date is today.
func ClockTime(t, now time.Time) string {
	if t = t.Local(); t.Format(time.DateOnly) == now.Local().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format("01-02T15:04:05")
}

// UsageTable draws the table of "filch usage". by names the columns by which the rows are grouped.
func (p Page) UsageTable(all control.Usage, by []string) string {
	var cores, gpus float64
	for _, u := range all.Rows {
		cores, gpus = cores+u.CoreHours, gpus+u.GPUHours
	}
	var rows [][]Cell
	for _, u := range all.Rows {
		rows = append(rows, []Cell{
			TextCell(u.Tenant), TextCell(u.User), {Text: formatHours(u.CoreHours)}, PercentCell(u.CoreHours/cmp.Or(cores, 1), 0, ""), {Text: formatHours(u.GPUHours)},
			CountCell(int(u.Tasks)), FailedCell(int(u.Failed)),
		})
	}
	columns := []Column{{Head: "TENANT", Shorten: CutMiddle}, {Head: "USER", Shorten: CutMiddle}, {Head: "CORE-HOURS"}, {Head: "SHARE"}, {Head: "GPU-HOURS"}, {Head: "TASKS"}, {Head: "FAILED"}}
	if without := slices.IndexFunc([]string{"tenant", "user"}, func(word string) bool { return !slices.Contains(by, word) }); without >= 0 {
		columns = slices.Delete(columns, without, without+1)
		for i := range rows {
			rows[i] = slices.Delete(rows[i], without, without+1)
		}
	}
	total := fmt.Sprintf("%s to %s, %d of %s: %s core-hours, %s GPU-hours\n", Sanitize(all.From), Sanitize(all.To), all.Nodes, plural.Count(all.Nodes+len(all.Silent), "node"), formatHours(cores), formatHours(gpus))
	return p.Table(columns, rows) + total + UnresponsiveNodesText(all.Silent, "this node's usage is not included")
}

// formatHours formats a number of hours with two decimals. It never rounds a positive number to 0.
func formatHours(h float64) string {
	switch {
	case h == 0:
		return "0"
	case h < 0.01:
		return "<0.01"
	}
	return fmt.Sprintf("%.2f", h)
}
