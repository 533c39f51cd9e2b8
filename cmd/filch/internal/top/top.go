package top

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"
	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// NewTopCmd returns the command "filch top".
func NewTopCmd() *cobra.Command {
	var local cli.LocalNode
	c := &cobra.Command{
		Use:   "top",
		Short: "Watch the cluster's jobs and nodes in the terminal",
		Long: `Show recent problems, the cluster's jobs and nodes, and the commands that use the most
memory. The screen refreshes every ` + render.InWords(refreshInterval) + `. If standard output is not a terminal, filch prints the screen
once. Set NO_COLOR to turn off colours.

  arrows  select a row
  Tab     move to the next table
  Enter   open a job's tasks, or a task's output
  Esc     go back
  s       sort the table by its next column
  r       reverse the sort order
  /       search for rows that contain a text
  f       in a list of tasks, filter by state; press again for the next state
  n       in a list of tasks, show the next ` + strconv.Itoa(cli.TasksPerPage) + ` tasks
  x       cancel the selected job or task
  R       retry the failed tasks of the selected job, or the selected task
  c       cordon or uncordon the selected node
  d       drain the selected node
  q       quit

The keys x, R, c and d ask for confirmation and show the equivalent filch command.

The CORES/FAIR column shows how many cores a job is using in the whole cluster, and how many are its fair share. If
the job's tasks are waiting for cores, the WHY column names the job's main competitor for cores: either one job, or
the jobs of another node.

LEFT is a job's estimated remaining time, or "-" if its tasks finish too irregularly for an estimate. CPU and MEMORY
show the use of the whole machine, DISK shows the free space, and SPEED shows how fast the node runs tasks compared
with the other nodes.

In the CORES column, each character stands for one core:

  o  running a task that was submitted on this same node
  r  running a task from the same machine or rack
  z  running a task from the same zone
  f  running a task from farther away
  *  busy
  .  idle
  -  cordoned, or not lending
  ?  unknown, because the node is not answering`,
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			ctx := cli.ContextOf(c)
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			if !render.IsTerminal(os.Stdout) || !render.IsTerminal(os.Stdin) {
				return printTop(ctx, client, render.StdoutTerminal(false), c.OutOrStdout())
			}
			client.Slow = nil // no notices are needed, because the screen shows the age of its data
			now := time.Now()
			return RunScreen(ctx, topModel{ctx: ctx, client: client, cluster: clusterState{startedAt: now, now: now}}, os.Stdout, clusterPollers(client)...)
		},
	}
	local.Register(c)
	return c
}

// A clusterState holds the latest data about the cluster. Each part is polled separately, so that an unresponsive
// member delays only the parts that depend on it.
type clusterState struct {
	members  pollResult[[]control.Member] // sorted by name, without departed members
	work     pollResult[control.AllWork]
	activity pollResult[map[string]control.Activity] // by node ID, for up to maxNodesAskedForTasks nodes
	failures pollResult[render.ExplainedFailures]

	startedAt, now time.Time
}

// A pollResult holds the latest successful response to a repeated request.
type pollResult[T any] struct {
	value      T
	receivedAt time.Time // zero until a request has succeeded
	err        error     // the error of the latest request, or nil
}

// A clusterUpdateMsg is a message that stores the result of a poll in a clusterState.
type clusterUpdateMsg func(*clusterState)

// newPoller returns a pollFunc that calls read. Its message stores the result in the field of the clusterState that
// part selects.
func newPoller[T any](part func(*clusterState) *pollResult[T], read func(context.Context) (T, error)) pollFunc {
	return func(ctx context.Context) tea.Msg {
		is, err := read(ctx)
		at := time.Now()
		return clusterUpdateMsg(func(v *clusterState) {
			r := part(v)
			if r.err = err; err == nil {
				r.value, r.receivedAt = is, at
			}
			v.now = at
		})
	}
}

// clusterPollers returns a pollFunc for each part of a clusterState. None of them may be called concurrently with
// itself.
func clusterPollers(c *control.Client) []pollFunc {
	var last render.ExplainedFailures
	return []pollFunc{
		newPoller(func(v *clusterState) *pollResult[[]control.Member] { return &v.members }, c.Members),
		newPoller(func(v *clusterState) *pollResult[control.AllWork] { return &v.work }, c.AllWork),
		newPoller(func(v *clusterState) *pollResult[map[string]control.Activity] { return &v.activity }, func(ctx context.Context) (map[string]control.Activity, error) {
			return readActivities(ctx, c)
		}),
		newPoller(func(v *clusterState) *pollResult[render.ExplainedFailures] { return &v.failures }, func(ctx context.Context) (render.ExplainedFailures, error) {
			all, err := c.Failures(ctx, time.Time{})
			if err == nil {
				last = cli.FetchLastOutputLines(ctx, c, all, last.LastOutputLines)
			}
			return last, err
		}),
	}
}

// maxNodesAskedForTasks is the maximum number of nodes that are asked for their running tasks.
const maxNodesAskedForTasks = 32

// readActivities returns the running tasks of up to maxNodesAskedForTasks nodes, by node ID. It prefers busy nodes, and
// among these the nodes that use the most memory.
func readActivities(ctx context.Context, c *control.Client) (map[string]control.Activity, error) {
	members, err := c.Members(ctx)
	if err != nil {
		return nil, err
	}
	members = slices.DeleteFunc(members, func(m control.Member) bool { return m.State != control.StateAlive })
	used := func(m *control.Member) int64 {
		switch {
		case busyCores(m) == 0:
			return -1
		case m.Gauges == nil:
			return 0
		}
		return m.Gauges.MemoryBytes
	}
	slices.SortStableFunc(members, func(a, b control.Member) int { return cmp.Compare(used(&b), used(&a)) })
	var ids []string
	for _, m := range members[:min(len(members), maxNodesAskedForTasks)] {
		ids = append(ids, m.ID)
	}
	all, err := c.Activities(ctx, ids...)
	byID := make(map[string]control.Activity)
	for _, a := range all.Nodes {
		byID[a.NodeID] = a
	}
	return byID, err
}

func busyCores(m *control.Member) int {
	if m.FreeCores == nil || m.Cordoned || m.NotLending != "" || m.State != control.StateAlive {
		return 0
	}
	return m.Cores - min(*m.FreeCores, m.Cores)
}

// maxPrintedCommands is the number of running commands that printTop lists.
const maxPrintedCommands = 10

// printTop prints the overview of the cluster once. It is used if standard input or output is not a terminal.
func printTop(ctx context.Context, c *control.Client, p render.Page, w io.Writer) error {
	feeds := clusterPollers(c)
	updates := make([]tea.Msg, len(feeds))
	var all sync.WaitGroup
	for i, feed := range feeds {
		all.Go(func() { updates[i] = feed(ctx) })
	}
	all.Wait()
	var v clusterState
	for _, one := range updates {
		one.(clusterUpdateMsg)(&v)
	}
	if err := cmp.Or(v.members.err, v.work.err); err != nil {
		return err
	}
	text := v.summaryLine() + "\n"
	if !p.Colour {
		text = ansi.Strip(text)
	}
	for _, one := range v.panelsFor(&screenState{}, p.Width) {
		var rows [][]render.Cell
		for _, r := range one.rows {
			if one.name() != commandColumns[0].Head || len(rows) < maxPrintedCommands {
				rows = append(rows, r.cells)
			}
		}
		if len(rows) > 0 {
			text += p.Table(one.columns, rows) + "\n"
		}
	}
	_, err := io.WriteString(w, strings.TrimSuffix(text, "\n"))
	return err
}

// These are the ages at which the screen warns that its data is stale. The local node lists the members immediately,
// but it may wait five seconds for a peer when it lists the jobs.
const (
	StaleMembersAge = 4 * time.Second
	staleJobListAge = 10 * time.Second
)

// headline returns the summary line, followed by a warning if the data is stale.
func (v *clusterState) headline() []string {
	alarm := func(text string, err error) string {
		if err != nil {
			text += ": " + render.Sanitize(err.Error())
		}
		return (render.Red + ";" + render.Inverted).Apply(text)
	}
	age := func(at time.Time) string { return render.RoughDuration(v.now.Sub(cmp.Or(at, v.startedAt)).Seconds()) }
	switch members, work := &v.members, &v.work; {
	case members.receivedAt.IsZero() && (members.err != nil || v.now.Sub(v.startedAt) >= StaleMembersAge):
		return []string{alarm("NO ANSWER for "+age(members.receivedAt), members.err)}
	case members.receivedAt.IsZero():
		return []string{"loading …"}
	case members.err != nil || v.now.Sub(members.receivedAt) >= StaleMembersAge:
		return []string{render.Faint.Apply(ansi.Strip(v.summaryLine())), alarm("NO ANSWER from the node; this data is "+age(members.receivedAt)+" old", members.err)}
	case work.err != nil || v.now.Sub(cmp.Or(work.receivedAt, v.startedAt)) >= staleJobListAge:
		return []string{v.summaryLine(), alarm("NO ANSWER about jobs for "+age(work.receivedAt), work.err)}
	}
	return []string{v.summaryLine()}
}

// summaryLine returns a line that counts nodes, cores and tasks. Only the cores of nodes that are up count.
func (v *clusterState) summaryLine() string {
	var alive, left, cores, busy, open, failed int
	for i := range v.members.value {
		m := &v.members.value[i]
		if m.State == control.StateLeft {
			left++
			continue
		}
		if m.State == control.StateAlive {
			alive++
			cores += m.Cores
			busy += busyCores(m)
		}
	}
	failedOf := make(map[string]int) // failed tasks by job ID
	for _, f := range v.failures.value.Jobs {
		failedOf[f.ID] = f.Failed - f.Recovered
	}
	for _, l := range v.failures.value.Lost {
		for _, j := range l.Jobs {
			failedOf[j.ID] = max(failedOf[j.ID], j.Failed)
		}
	}
	for _, j := range v.unfinishedJobs() {
		open, failedOf[j.ID] = open+render.OpenTasks(&j.Job), max(failedOf[j.ID], j.Failed-j.Recovered)
	}
	for _, n := range failedOf {
		failed += n
	}
	colour, expected := render.Green, len(v.members.value)-left
	if alive < expected {
		colour = render.Red
	}
	text := colour.Apply(fmt.Sprintf("%d of %s up", alive, plural.Count(expected, "node")))
	if left > 0 {
		text += fmt.Sprintf(", %d left", left)
	}
	text += fmt.Sprintf(", %d of %s busy, ", busy, plural.Count(cores, "core"))
	if v.work.receivedAt.IsZero() {
		return text + "loading jobs …"
	}
	return text + fmt.Sprintf("%s unfinished, %s failed in 24h", plural.Count(open, "task"), render.FailedCell(failed).Text)
}
