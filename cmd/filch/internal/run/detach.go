package run

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/internal/defaults"
)

// These hints in foregroundOnlyFlags point to the commands that show a background job's output and outcomes.
const (
	attachAdvice = "pass it to \"filch attach JOB\" instead"
	jobsAdvice   = "\"filch jobs JOB\" lists how each command ended"
)

// foregroundOnlyFlags lists the flags of "filch run" that cannot be used with --detach, and what to do instead.
var foregroundOnlyFlags = []struct{ flag, instead string }{
	{"keep-order", attachAdvice},
	{"tag", attachAdvice},
	{"line-buffer", attachAdvice},
	{"ungroup", attachAdvice},
	{"output", jobsAdvice + ", also with -o json"},
	{"joblog", jobsAdvice},
	{"resume", "the node already records which tasks have finished"},
	{"bar", "\"filch jobs\" shows the job's progress"},
	{"eta", "\"filch jobs\" shows the job's progress"},
	{"halt", "use \"filch cancel JOB\" to stop the job"},
	{"delay", "use --rate to limit how often commands start"},
	{"jobs", "use --max-running to limit how many commands run at a time"},
	{"max-procs", "use --max-running to limit how many commands run at a time"},
	{"max-level", "use --local, --on, or --require with a label such as rack=r1"},
	{"crash-limit", "a submitted command fails after " + strconv.Itoa(defaults.CrashLimit) + " nodes have been lost while running it"},
	{"join", "start a node on this machine with \"filch up\""},
	{"join-file", "start a node on this machine with \"filch up\""},
}

// detach submits the commands of a run to this machine's node, as "filch submit" does, and prints the job's ID.
func (o *runOptions) detach(ctx context.Context, args []string, std streams) error {
	cause := "--detach"
	if !o.isSet("detach") {
		cause = "--home, which starts a background job"
	}
	for _, f := range foregroundOnlyFlags {
		if o.isSet(f.flag) {
			return fmt.Errorf("--%s cannot be used with %s: %s", f.flag, cause, f.instead)
		}
	}
	words, sources := o.input.splitArgs(args)
	s := submitOptions{
		jobOptions: o.job.jobOptions, input: o.input, results: cli.NonEmptyString(o.print.results),
		taskPerInput: !o.job.each || len(sources) > 0, skipNotices: std.err,
	}
	if s.cores == "" {
		s.cores = "1"
	}
	if o.isSet("job") {
		s.demands.Title = o.jobName
	}
	notices := io.Writer(std.err)
	if o.quiet {
		notices = io.Discard
	} else if s.taskPerInput {
		hintIfInputIsTerminal(sources, std)
	}
	return s.submitCommand(ctx, words, sources, std.in, std.out, notices)
}
