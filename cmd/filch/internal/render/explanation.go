package render

import (
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/topology"
)

// shortRunIDLength is the number of characters of a run's ID that tables show. Two IDs share such a prefix with a
// probability of one in four billion.
const shortRunIDLength = len("run-") + 8

var stealColumns = []Column{
	{Head: "LEVEL"}, {Head: "THIEF", Shorten: CutMiddle}, {Head: "VICTIM", Shorten: CutMiddle}, {Head: "HOME", Shorten: CutMiddle}, {Head: "JOB", Shorten: CutMiddle}, commandColumn,
	{Head: "TASKS"}, {Head: "FAILED"}, {Head: "TIME"},
}

// StealTable draws the table of "filch steals", with a row for each thief and victim, followed by totals for each
// level. The columns JOB and RUNS show the name and command of a "filch run".
func (p Page) StealTable(s control.Steals) string {
	var rows [][]Cell
	byLevel := map[string]uint64{}
	var order []string
	for _, x := range s.Steals {
		rows = append(rows, []Cell{
			TextCell(x.Level), NodeCell(x.Thief), NodeCell(x.Victim), NodeCell(stealHomeName(x)), TextCell(x.Job), commandCell(x.Runs),
			CountCell(int(x.Tasks)), FailedCell(int(x.Failed)), {Text: formatSeconds(x.Seconds)},
		})
		if _, there := byLevel[x.Level]; !there {
			order = append(order, x.Level)
		}
		byLevel[x.Level] += x.Tasks
	}
	var sums []string
	for _, l := range order {
		sums = append(sums, fmt.Sprintf("%s %d", l, byLevel[l]))
	}
	totals := "tasks stolen at each level: " + strings.Join(sums, ", ")
	if len(sums) == 0 {
		totals = "no tasks were stolen"
	}
	return p.Table(stealColumns, rows) + totals + "\n" + formatWorkerSteals(s.Workers)
}

// formatWorkerSteals returns a line with the steals between a node's workers at each level, or "" if there were none.
func formatWorkerSteals(byLevel map[string]uint64) string {
	var sums []string
	for level := topology.LevelCore; level <= topology.LevelHost; level++ {
		if count := byLevel[level.String()]; count > 0 {
			sums = append(sums, fmt.Sprintf("%s %d", level, count))
		}
	}
	if len(sums) == 0 {
		return ""
	}
	return "between this node's workers: " + strings.Join(sums, ", ") + "\n"
}

// stealHomeName returns the name of the home node of stolen tasks. If the tasks belong to a run and its node is
// unknown, it returns the run's short ID.
func stealHomeName(x control.Steal) string {
	if x.Home == x.HomeID && strings.HasPrefix(x.Home, "run-") {
		return Sanitize(x.Home[:min(len(x.Home), shortRunIDLength)])
	}
	return Sanitize(x.Home)
}

var fullJobIDPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\b\w{46,}/\d+\.\d+`)
})

// ExplanationText formats the output of "filch explain". It uses members to shorten job IDs where the short form is
// unambiguous.
func ExplanationText(e control.Explanation, members []control.Member) string {
	short := func(text string) string {
		return fullJobIDPattern().ReplaceAllStringFunc(text, func(id string) string { return QualifiedJobRef(members, id) })
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", short(e.Task))
	if e.Job != nil {
		fmt.Fprintf(&b, "job    %s: %s, %s\n", Sanitize(JobName(e.Job)), e.Job.State, plural.Count(e.Job.Tasks, "task"))
	}
	if r := e.Run; r != nil {
		state := "running"
		if r.Ended != nil {
			state = "ended " + formatTimeSince(*r.Ended) + " ago"
		}
		fmt.Fprintf(&b, "run    %s: %s; its tasks are counted from 1\n", DashIfBlank(Sanitize(r.Name)), state)
	}
	fmt.Fprintf(&b, "runs   %s (%s)\nhome   %s\n", Sanitize(OneLine(e.Runs)), e.Kind, Sanitize(e.Home))
	if e.Share != nil {
		fmt.Fprintf(&b, "share  the job holds %v\n", e.Share)
	}
	fmt.Fprintf(&b, "state  %s", e.State)
	if t := e.Running; t != nil && t.RanSeconds > 0 {
		fmt.Fprintf(&b, " on %s for %s", NodeCell(t.Host).Text, formatSeconds(t.RanSeconds))
	}
	b.WriteByte('\n')
	if t := e.Ended; t != nil && t.Host != "" {
		how := t.State
		if t.Exit != nil {
			how = fmt.Sprint("exit ", *t.Exit)
		}
		fmt.Fprintf(&b, "ended  on %s, %s, after %s\n", NodeCell(t.Host).Text, how, formatSeconds(t.RanSeconds))
	}
	if t := e.Ended; t != nil && t.Tries > 1 {
		fmt.Fprintf(&b, "tries  %d\n", t.Tries)
	}
	if e.Ended != nil && e.Ended.Reason != "" {
		fmt.Fprintf(&b, "why    %s\n", Sanitize(firstLine(e.Ended.Reason)))
	}
	for _, line := range e.Story {
		fmt.Fprintf(&b, "  %s\n", Sanitize(short(line)))
	}
	for _, u := range e.Unable {
		fmt.Fprintf(&b, "idle   %s\n", Sanitize(short(u.String())))
	}
	for _, p := range e.Peers {
		m := control.Member{Level: p.Level, LevelReason: p.LevelReason, RTTSeconds: p.RTTSeconds, FreeCores: p.FreeCores, AgeSeconds: p.AgeSeconds}
		free, noun := formatFreeCores(m), "cores"
		if free == "1" {
			noun = "core"
		}
		fmt.Fprintf(&b, "node   %s: %s, %s, rtt %s, %s %s free as of %s ago\n", Sanitize(p.Name), p.State, formatLevel(m), formatRTT(m), free, noun, formatReportAge(m))
	}
	return b.String()
}
