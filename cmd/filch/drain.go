package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
)

// newDrainCmd is `filch drain`.
func newDrainCmd() *cobra.Command {
	var (
		local  localNode
		force  bool
		dry    bool
		within string
	)
	c := &cobra.Command{
		Use:   "drain [flags] [node]",
		Short: "Empty a node, so that it can be restarted or taken out",
		Long: `Have a node start nothing more, as "filch cordon" does, and wait until nothing runs there and all outcomes are
with their homes; without NODE it is this machine's. What holds it up is named on standard error.

Nothing is ended for that, unless you say --force: then the commands that run there end, and their tasks start again
on other nodes, at no charge. Functions run to their end.

With --dry-run nothing changes: it prints what would be waited for, what would go on later, and what would be lost, and the
exit code is 0 if the node can be restarted at once, else 1.

Jobs that were left with the node go on when it is back. To upgrade a cluster, do this for one node after the other:
filch drain NODE; restart it; filch uncordon NODE.`,
		Example: "  filch drain web2 && ssh web2 systemctl restart filch && filch uncordon web2",
		Args:    arguments(0, 1, "which node"), ValidArgsFunction: local.completeNodes(1),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, patience := contextOf(c), time.Duration(math.MaxInt64)
			if within != "" {
				var err error
				if patience, err = parallel.ParseDuration(within); err != nil {
					return fmt.Errorf("--timeout: %w", err)
				}
			}
			client, err := local.find(ctx)
			if err != nil {
				return err
			}
			if dry {
				return wouldDrain(ctx, c.OutOrStdout(), client, strings.Join(args, ""))
			}
			return drain(ctx, c, client, strings.Join(args, ""), force, patience)
		},
	}
	local.register(c)
	c.Flags().BoolVar(&force, "force", false, "end the commands that run there; they start again on other nodes")
	c.Flags().BoolVar(&dry, "dry-run", false, "print what would wait, go on later or be lost, and change nothing")
	c.Flags().StringVar(&within, "timeout", "", "give up after a `TIME` like 10m; the node stays cordoned")
	return c
}

var errNotEmpty = errors.New("the node is not empty yet, and stays cordoned: wait longer, or end its commands with --force")

// saidEvery is how often a drain names what it waits for.
const saidEvery = 10 * time.Second

// drain waits for patience at most. The node is asked once in any case, so that it is cordoned when errNotEmpty says so.
func drain(ctx context.Context, c *cobra.Command, client *control.Client, node string, force bool, patience time.Duration) error {
	on, said, began := true, "", time.Now()
	what := control.Cordoning{On: &on, Evict: force}
	for wait := time.Second; ; wait = saidEvery {
		is, err := client.Cordon(ctx, node, what, max(0, min(wait, patience-time.Since(began))))
		if err != nil {
			return err
		}
		if !is.Cordoned {
			return fmt.Errorf("drain: another user had %s start work again meanwhile: agree, and drain it again", plain(is.Node))
		}
		if is.Empty {
			_, err = fmt.Fprintf(c.OutOrStdout(), "%s is empty: restart it or take it out; \"filch uncordon\" has it start work again\n", plain(is.Node))
			return err
		}
		what = control.Cordoning{}
		members, _ := client.Members(ctx) // without them jobs have the IDs of their homes
		if now := held(is, members); now != said {
			fmt.Fprintf(c.ErrOrStderr(), "filch: drain: %s: waiting for %s\n", plain(is.Node), now)
			said = now
		}
		if time.Since(began) >= patience {
			return errNotEmpty
		}
	}
}

// maxNamed is how much of what holds a node up is named.
const maxNamed = 5

// held says what keeps a node from being empty: the tasks of each job, the oldest first.
func held(is control.Cordon, members []control.Member) string {
	names := runningThere(is, members)
	if len(names) == 0 {
		return fmt.Sprintf("the outcomes of %s to arrive at their homes", tasks(is.Tasks))
	}
	if more := len(names) - maxNamed; more > 0 {
		names = append(names[:maxNamed], fmt.Sprintf("%d more jobs", more))
	}
	return strings.Join(names, "; ")
}

// runningThere names the tasks that run on a node, by job, the oldest first.
func runningThere(is control.Cordon, members []control.Member) (names []string) {
	running := make(map[string]int)
	for _, b := range is.Busy {
		running[b.Job] += b.Tasks
	}
	for _, b := range is.Busy {
		if running[b.Job] == 0 {
			continue // it was named
		}
		ran := time.Duration(b.RanSeconds * float64(time.Second)).Round(time.Second)
		names = append(names, fmt.Sprintf("%s of job %s (%s), running for %v", tasks(running[b.Job]), jobAmong(members, b.Job), plain(b.Runs), ran))
		delete(running, b.Job)
	}
	return names
}

// wouldDrain prints what becomes of the work at a node that is drained and restarted. The error is the exit code if that is more than a restart.
func wouldDrain(ctx context.Context, out io.Writer, client *control.Client, node string) error {
	is, err := client.Cordon(ctx, node, control.Cordoning{}, 0)
	if err != nil {
		return err
	}
	members, err := client.Members(ctx)
	if err != nil {
		return err
	}
	jobs, err := client.JobsAt(ctx, node)
	if err != nil {
		return err
	}
	name, lines := plain(is.Node), []string(nil)
	for _, what := range runningThere(is, members) {
		lines = append(lines, "waits for      "+what+"; with --force they start again elsewhere")
	}
	if len(lines) == 0 && is.Tasks > 0 {
		lines = append(lines, "waits for      "+held(is, members))
	}
	for _, j := range jobs {
		left := j.Tasks - j.Done - j.Failed - j.Cancelled
		if j.Ended != nil || j.State == control.JobMoved || left <= 0 {
			continue
		}
		what := fmt.Sprintf("job %s (%s), with %s left", jobAmong(members, j.ID), plain(cmp.Or(j.Name, j.Runs)), tasks(left))
		if j.Durable {
			lines = append(lines, "goes on later  "+what+": it continues when "+name+" is back; \"filch take\" has another node go on with it")
		} else {
			lines = append(lines, "is lost        "+what+": "+name+" has it in memory only")
		}
	}
	work, err := client.AllWork(ctx)
	if err != nil {
		return err
	}
	for _, there := range work.Nodes {
		for _, r := range there.Runs {
			if there.Node == is.Node && (there.NodeID == is.NodeID || there.NodeID == "" || is.NodeID == "") { // earlier releases give only the name, which two nodes may have
				lines = append(lines, fmt.Sprintf("ends with it   %s (%s), if the machine is switched off; else it goes on alone", plain(cmp.Or(r.Name, r.ID)), plain(r.Runs)))
			}
		}
	}
	if len(lines) == 0 {
		_, err = fmt.Fprintf(out, "%s can be restarted at once: nothing runs there, and no job has it as its home\n", name)
		return err
	}
	if _, err = fmt.Fprintf(out, "%s is not empty. A drain and a restart:\n  %s\n", name, strings.Join(lines, "\n  ")); err != nil {
		return err
	}
	return exitCode(1)
}

// jobAmong is how the asked node takes the name of a job: START.NUMBER of its own, and NODE/START.NUMBER of another one.
func jobAmong(members []control.Member, id string) string {
	home, job, _ := strings.Cut(id, "/")
	k := slices.IndexFunc(members, func(m control.Member) bool { return m.ID == home })
	if k < 0 {
		return id
	}
	if members[k].Self {
		return job
	}
	name := members[k].Name
	if ids, err := fit.Named([]string{name}, members); name != "" && err == nil && len(ids) == 1 && string(ids[0]) == home {
		return plain(name) + "/" + job
	}
	return id
}
