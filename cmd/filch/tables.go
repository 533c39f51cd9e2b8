package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// totals counts what is there.
func totals(members []control.Member) string {
	states := make(map[string]int)
	cores, free, confined := 0, 0, 0
	for _, m := range members {
		states[m.State]++
		if m.State == control.StateAlive {
			cores += m.Cores
			if onlyWebAssembly(m.Kinds) {
				confined++
			}
			if m.FreeCores != nil {
				free += *m.FreeCores
			}
		}
	}
	parts := []string{}
	for _, s := range []string{control.StateAlive, control.StateSuspect, control.StateLeft, control.StateFailed} {
		if states[s] > 0 || s == control.StateAlive {
			parts = append(parts, fmt.Sprintf("%d %s", states[s], s))
		}
	}
	text := fmt.Sprintf("%s; %d cores, %d known to be free", strings.Join(parts, ", "), cores, free)
	if confined == 1 {
		text += "; 1 node accepts only WebAssembly programs"
	} else if confined > 1 {
		text += fmt.Sprintf("; %d nodes accept only WebAssembly programs", confined)
	}
	return text + "\n"
}

// onlyWebAssembly reports whether a node with these kinds of tasks takes WebAssembly programs and no other commands.
func onlyWebAssembly(kinds []string) bool {
	return slices.Contains(kinds, node.KindWasm) && !slices.Contains(kinds, node.KindExec)
}

func dash(s string) string {
	if strings.TrimSpace(s) == "" {
		return "-"
	}
	return s
}

// plain keeps what members call themselves from steering a terminal, from turning the
// rest of a line around, and from looking like another's name by what is not seen.
func plain(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}

func number(n int) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

func levelOf(m control.Member) string {
	switch {
	case m.Level == "":
		return "-"
	case m.Level == m.LevelReason:
		return m.Level
	}
	return m.Level + " (" + m.LevelReason + ")"
}

func rttOf(m control.Member) string {
	if m.RTTSeconds == nil {
		return "-"
	}
	d := time.Duration(*m.RTTSeconds * float64(time.Second))
	switch {
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	case d < time.Second:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

func freeOf(m control.Member) string {
	if m.FreeCores == nil {
		return "-"
	}
	return fmt.Sprint(*m.FreeCores)
}

// loadOf returns how much work waits, in core time.
func loadOf(m control.Member) string {
	switch {
	case m.Cordoned:
		return "cordoned"
	case m.Load == nil:
		return "-"
	}
	queued := time.Duration(m.Load.QueuedCoreSeconds * float64(time.Second)).Round(100 * time.Millisecond)
	text := queued.String()
	if queued >= time.Minute {
		text = roughly(queued.Seconds())
	}
	switch {
	case m.Load.Surplus:
		return text + " surplus"
	case queued == 0:
		return "0"
	}
	return text
}

func ageOf(m control.Member) string {
	if m.AgeSeconds == nil {
		return "-"
	}
	return time.Duration(*m.AgeSeconds * float64(time.Second)).Round(time.Second).String()
}

func labelsOf(m control.Member) string {
	var all []string
	for _, k := range slices.Sorted(maps.Keys(m.Labels)) {
		if _, kept := m.Labels["!"+k]; !kept {
			all = append(all, plain(k+"="+m.Labels[k]))
		}
	}
	return strings.Join(all, ",")
}

// addressOf is the first address, as HOST:PORT, and how many more there are.
func addressOf(m control.Member) string {
	hosts := control.HostPorts(m.Addrs)
	switch len(hosts) {
	case 0:
		return ""
	case 1:
		return hosts[0]
	}
	return fmt.Sprintf("%s +%d", hosts[0], len(hosts)-1)
}

// eventLine renders an event as a line; "" for one without news.
func eventLine(e control.Event) string {
	at := e.Time.Local().Format("15:04:05")
	switch e.Kind {
	case control.EventPresent, control.EventChanged:
		m := *e.Node
		parts := []string{at, dash(plain(m.Name)), m.State}
		if m.State == control.StateAlive || m.State == control.StateSuspect {
			parts = append(parts, levelOf(m), number(m.Cores)+" cores", freeOf(m)+" free", "load "+loadOf(m))
		}
		return strings.Join(append(parts, m.ID), "  ") + "\n"
	case control.EventGone:
		return strings.Join([]string{at, "-", "forgotten", e.Node.ID}, "  ") + "\n"
	}
	return ""
}

// usedOf is how much memory a command has used, and how much was kept for it: 310M/512M.
func usedOf(peak, kept int64) string {
	if peak <= 0 {
		return "-/" + mebibytes(kept)
	}
	return mebibytes(peak) + "/" + mebibytes(kept)
}

// mebibytes renders an amount of memory, rounded up.
func mebibytes(n int64) string { return fmt.Sprintf("%dM", (n+(1<<20)-1)>>20) }

func tasks(n int) string {
	if n == 1 {
		return "1 task"
	}
	return fmt.Sprintf("%d tasks", n)
}

// shortJob is a job's ID as it is good at its home.
func shortJob(id string) string { return id[strings.LastIndexByte(id, '/')+1:] }

// clipped keeps a long text from breaking a table.
func clipped(s string) string {
	const most = 60
	if r := []rune(s); len(r) > most {
		return string(r[:most]) + "…"
	}
	return s
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}

func since(t time.Time) string { return time.Since(t).Round(time.Second).String() }

func took(from time.Time, to *time.Time) string {
	if to == nil {
		return "-"
	}
	return duration(to.Sub(from).Seconds())
}

func duration(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	if d < time.Second {
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// shortRun is how much of a run's ID is shown: one in four billion is the same by chance.
const shortRun = len("run-") + 8

var stealColumns = []column{
	{head: "LEVEL"}, {head: "THIEF", yield: itsMiddle}, {head: "VICTIM", yield: itsMiddle}, {head: "HOME", yield: itsMiddle}, {head: "JOB", yield: itsMiddle}, runsColumn,
	{head: "TASKS"}, {head: "FAILED"}, {head: "TIME"},
}

// stealTable draws a line for each thief and victim, and sums by level. JOB and RUNS are those of a "filch run".
func (p paper) stealTable(s control.Steals) string {
	var rows [][]cell
	byLevel := map[string]uint64{}
	var order []string
	for _, x := range s.Steals {
		rows = append(rows, []cell{
			textCell(x.Level), nodeCell(x.Thief), nodeCell(x.Victim), nodeCell(homeName(x)), textCell(x.Job), textCell(clipped(x.Runs)),
			countCell(int(x.Tasks)), failedCell(int(x.Failed)), {text: duration(x.Seconds)},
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
	if len(sums) == 0 {
		sums = []string{"no tasks were stolen"}
	}
	return p.table(stealColumns, rows) + strings.Join(sums, ", ") + "\n"
}

// homeName names the home of the tasks; for a run at a node that is unknown here, it is the beginning of the run's ID.
func homeName(x control.Steal) string {
	if x.Home == x.HomeID && strings.HasPrefix(x.Home, "run-") {
		return plain(x.Home[:min(len(x.Home), shortRun)])
	}
	return plain(x.Home)
}

var wholeJobID = regexp.MustCompile(`\b\w{46,}/\d+\.\d+`)

// explanationText renders what happened to a task. Jobs have their short names where members make these unambiguous.
func explanationText(e control.Explanation, members []control.Member) string {
	short := func(text string) string {
		return wholeJobID.ReplaceAllStringFunc(text, func(id string) string { return jobInCluster(members, id) })
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", short(e.Task))
	if e.Job != nil {
		fmt.Fprintf(&b, "job    %s: %s, %s\n", plain(jobName(e.Job)), e.Job.State, tasks(e.Job.Tasks))
	}
	if r := e.Run; r != nil {
		state := "running"
		if r.Ended != nil {
			state = "ended " + since(*r.Ended) + " ago"
		}
		fmt.Fprintf(&b, "run    %s: %s; its tasks are counted from 1\n", dash(plain(r.Name)), state)
	}
	fmt.Fprintf(&b, "runs   %s (%s)\nhome   %s\n", plain(e.Runs), e.Kind, plain(e.Home))
	if e.Share != nil {
		fmt.Fprintf(&b, "share  the job holds %v\n", e.Share)
	}
	fmt.Fprintf(&b, "state  %s", e.State)
	if t := e.Running; t != nil && t.RanSeconds > 0 {
		fmt.Fprintf(&b, " on %s for %s", nodeCell(t.Host).text, duration(t.RanSeconds))
	}
	b.WriteByte('\n')
	if t := e.Ended; t != nil && t.Host != "" {
		fmt.Fprintf(&b, "ended  on %s, exit %d, after %s\n", nodeCell(t.Host).text, *t.Exit, duration(t.RanSeconds))
	}
	if t := e.Ended; t != nil && t.Tries > 1 {
		fmt.Fprintf(&b, "tries  %d\n", t.Tries)
	}
	if e.Ended != nil && e.Ended.Reason != "" {
		fmt.Fprintf(&b, "why    %s\n", plain(firstLine(e.Ended.Reason)))
	}
	for _, line := range e.Story {
		fmt.Fprintf(&b, "  %s\n", plain(short(line)))
	}
	for _, u := range e.Unable {
		fmt.Fprintf(&b, "idle   %s\n", plain(short(u.String())))
	}
	for _, p := range e.Peers {
		m := control.Member{Level: p.Level, LevelReason: p.LevelReason, RTTSeconds: p.RTTSeconds, FreeCores: p.FreeCores, AgeSeconds: p.AgeSeconds}
		fmt.Fprintf(&b, "node   %s: %s, %s, rtt %s, %s cores free as of %s ago\n", plain(p.Name), p.State, levelOf(m), rttOf(m), freeOf(m), ageOf(m))
	}
	return b.String()
}
