package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/attendant"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/cmd/filch/single"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/command/input"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/job/command"
)

var execLong = `Run one command, on this machine or, with --carry, on any node. filch passes standard input,
output, signals and the exit code through, so you can put "filch exec" in front of a command in a script or
Makefile.

  filch exec make test
  filch exec --timeout 10m ./simulate < input > output
  filch exec 'cd build && make'
  make -j12 CC='filch exec --carry gcc'    # compile across the cluster
  filch exec --carry --cores 16 --mem 32G ./align sample.fq

The flags that choose a node, such as --on and --require, imply --carry, so the command sees and changes your
files. To work on the files of that node, as with ssh, add --anywhere; a file or a pipe on standard input then
reaches the command, but a terminal does not. For tools that accept only one word, filch-carry is another name for
"filch exec --carry".

Put filch's flags before the command. If you give the command as one argument that does not name a program, such as
'make && make test', your shell runs it. When the command exits, filch terminates any processes that it left in the
background.

filch exits with the command's exit code, or with one of these codes:

  ` + fmt.Sprint(cli.ExitTimedOut) + `    The --timeout expired.
  ` + fmt.Sprint(proc.ExitFilchFailed) + `    filch itself failed, for example because of an invalid flag.
  ` + fmt.Sprint(proc.ExitNotExecutable) + `    The command is not executable.
  ` + fmt.Sprint(proc.ExitNotFound) + `    The command was not found.
  128+N  Signal N killed the command.`

// execOptions are the flags of "filch exec".
type execOptions struct {
	clusterOptions

	descriptors []proc.Descriptor // the caller's descriptors beyond the standard streams
}

// refusedExecFlags lists the flags of "filch run" that make no sense for a single command whose streams are passed through.
var refusedExecFlags = []cli.RefusedFlag{
	{Name: "spread", Instead: "one command cannot be spread over nodes: use --prefer or --require to choose its node"},
	{Name: "rate", Instead: `it limits the commands of one job, and each "filch exec" is a job of its own: use "filch run --rate"`},
	{Name: "max-running", Instead: `it limits the commands of one job, and each "filch exec" is a job of its own: use "filch run --max-running", ` +
		"or share a resource with --need cluster:NAME=1"},
	{Name: "retries", Instead: `a second attempt cannot read the same input again: use "filch run --retries"`},
	{Name: "checkpoint", Instead: `a resumed command cannot continue its input and output: use "filch submit --checkpoint"`},
	{Name: "each", Instead: `the command runs only once: use "filch run --each"`},
	{Name: "gang", Instead: `a gang needs several commands: use "filch submit --gang"`},
	{Name: "at", Instead: `only a background job can start later: use "filch submit --at"`},
	{Name: "home", Instead: `only a background job can be stored on another node: use "filch submit --home", or --on to run the command there`},
}

// isCarried reports whether the flags let the command run on another node.
func (o *execOptions) isCarried() bool {
	return o.Anywhere || o.Files.CarriesFiles() || slices.ContainsFunc(attendant.NodeFlags, o.Files.Explicit.Has)
}

// isCarriedWithFiles reports whether the flags ask for --carry, or imply it without a contradiction.
func (o *execOptions) isCarriedWithFiles() bool {
	return o.Files.CarriesFiles() || o.isCarried() && !o.Anywhere && !o.Files.Explicit.Has("carry")
}

// NewExecCmd returns the command "filch exec".
func NewExecCmd() *cobra.Command {
	var o execOptions
	c := &cobra.Command{
		Use:               "exec [flags] [--] command [argument…]",
		Short:             "Run one command, on this machine or on another node",
		Long:              execLong,
		ValidArgsFunction: jobflags.CompleteCommand,
		RunE: func(c *cobra.Command, args []string) error {
			if o.isCarried() && !o.Anywhere && !o.isCarriedWithFiles() {
				return cli.SetupError{Err: errors.New("--carry=false cannot be used with flags that choose a node, because that node needs the command's files")}
			}
			for _, flag := range []string{"socket", "data-dir"} {
				if !o.isCarried() && o.Files.Explicit.Has(flag) {
					return cli.SetupError{Err: fmt.Errorf("--%s has no effect, because this command uses no node: add --carry or --anywhere", flag)}
				}
			}
			o.NoteInheritedThreads(os.Stderr)
			if o.isCarried() && len(args) > 0 {
				o.descriptors = single.Descriptors()
				return o.runCarried(c.Context(), args, streams{os.Stdin, os.Stdout, os.Stderr}, nil)
			}
			code, err := o.exec(args, c.Flags().Changed("nice"))
			single.Report(err)
			return cli.ExitCode(code)
		},
	}
	o.registerFlags(c)
	o.RegisterCompletions(c)
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return cli.SetupError{Err: cli.ExplainRefusedFlags(refusedExecFlags)(c, err)}
	})
	return c
}

// registerFlags adds --timeout and the job flags to c, except for refusedExecFlags.
func (o *execOptions) registerFlags(c *cobra.Command) {
	f := c.Flags()
	f.SetInterspersed(false)
	f.SortFlags = false
	f.StringVar(&o.Timeout, "timeout", "",
		"terminate the command if it runs longer than `TIME`, such as 10 (seconds), 1m30s or 2h")
	var all cobra.Command
	all.Flags().SortFlags = false
	o.register(&all)
	all.Flags().VisitAll(func(flag *pflag.Flag) {
		if !slices.ContainsFunc(refusedExecFlags, func(r cli.RefusedFlag) bool { return r.Name == flag.Name }) {
			f.AddFlag(flag)
		}
	})
	f.Lookup("idempotent").Usage = "declare that the command is safe to run twice, so that filch may restart it after a conflict or for speed, " +
		"even if it has connected to another machine"
}

// exec runs the command on this machine. It returns the exit code, and an error for the caller to print. hasNice
// reports whether --nice was given.
func (o *execOptions) exec(args []string, hasNice bool) (int, error) {
	if len(args) == 0 {
		return proc.ExitFilchFailed, errors.New("exec: give a command (see filch exec --help)")
	}
	c := single.Command(args)
	if err := o.apply(&c, hasNice); err != nil {
		return proc.ExitFilchFailed, err
	}
	if shell.IsLine(o.Workdir, args) {
		sh, err := shell.Choose(o.Workdir)
		if err != nil {
			return proc.ExitFilchFailed, fmt.Errorf("exec: %w", err)
		}
		line := sh.Command(nil, args[0])
		c.Argv, c.Shell = line.Argv, line.Shell
	}
	return single.Run(c)
}

// apply sets the working directory, the resources and the timeout of c from the flags. It exports the variables of --env,
// and if hasNice is true, it also sets the nice value of this process.
func (o *execOptions) apply(c *proc.Command, hasNice bool) (err error) {
	if err := o.check(o.Files.Explicit.Has); err != nil {
		return err
	}
	if err := o.exportEnv(); err != nil {
		return err
	}
	if o.Workdir != "" {
		if c.Dir, err = jobflags.CheckWorkdir(o.Workdir); err != nil {
			return fmt.Errorf("--workdir: %w", err)
		}
	}
	if err := o.applyResources(c); err != nil {
		return err
	}
	if hasNice {
		if err := checkNice(o.Demands.Nice); err != nil {
			return err
		}
		if err := setNice(o.Demands.Nice); err != nil {
			return fmt.Errorf("--nice: %w", err)
		}
	}
	if o.Timeout == "" {
		return nil
	}
	t, err := parallel.ParseTimeout(o.Timeout)
	if err == nil && t.Percent != 0 {
		err = fmt.Errorf("%q: a timeout cannot be a percentage of the median run time when there is only one command: give a duration, such as 30s", o.Timeout)
	}
	if err != nil {
		return fmt.Errorf("--timeout: %w", err)
	}
	c.Timeout = t.Fixed
	return nil
}

// applyResources gives c the limits, devices and CPUs that the flags ask for, if it runs without a node.
func (o *execOptions) applyResources(c *proc.Command) error {
	if o.Mem == jobflags.AutoMemory {
		return errors.New("--mem auto requires --carry: add that flag, or give a size such as 2G")
	}
	_, terms, err := o.ParseDemands()
	if err != nil {
		return err
	}
	if o.Cores == "" && o.Mem == "" && len(o.Demands.Needs) == 0 && !o.Pin {
		return nil
	}
	var devices []task.Supply
	if len(terms.Needs.Named) > 0 {
		devices = proc.Devices()
	}
	if name := terms.Needs.Lacking(devices); name != "" {
		return fmt.Errorf("--need: this machine does not have enough %s: add --carry to use the resources of a node", name)
	}
	c.Give(&terms.Needs, devices)
	c.Pin = command.PinningOf(terms.Where.Require)
	return nil
}

// checkNice rejects a nice value outside the valid range, which the kernel would silently clamp.
func checkNice(n int) error {
	if n < -20 || n > 19 {
		return fmt.Errorf("--nice: %d is not between -20 and 19", n)
	}
	return nil
}

// runCarried runs the command as a run with a single task, which may execute on another node. runner is the attendant's
// runner, or nil outside an attendant. An attendant runs in the background and cannot read from a terminal, so its
// commands get no input if standard input is a terminal.
func (o *execOptions) runCarried(ctx context.Context, args []string, std streams, runner *proc.Runner) error {
	r := o.toRunOptions()
	r.runner, r.input.Quote = runner, !shell.IsLine(o.Workdir, args)
	o.explainFiles(std)
	if s := input.New(std.in); !o.Anywhere && (runner == nil || !s.IsTerminal()) {
		r.stdin = s
		defer s.Close()
	}
	plan, err := r.plan()
	if err != nil {
		return cli.SetupError{Err: err}
	}
	if o.Anywhere {
		if r.jobInput, err = openJobInput(std.in); err != nil {
			return cli.SetupError{Err: err}
		}
		defer r.jobInput.Close()
	}
	err = plan.start(ctx, args, []parallel.Source{{Values: []string{""}}}, std)
	if err != nil && !errors.As(err, new(cli.ExitCode)) {
		return cli.SetupError{Err: err} // the exit code of a failed run could be mistaken for the command's own
	}
	return err
}

// explainFiles warns that a command on another node does not see that node's files, as it would with ssh.
func (o *execOptions) explainFiles(std streams) {
	if len(o.Demands.On) > 0 && !o.Anywhere && !o.Files.CarriesFiles() && render.IsTerminal(std.err) {
		fmt.Fprintf(std.err, "filch: the command sees and changes your files, not those of %s: add --anywhere to use that node's own files, or --carry to hide this notice\n",
			render.Sanitize(strings.Join(o.Demands.On, " or ")))
	}
}

// toRunOptions returns the options of the run that executes the command. That run passes no input to the command, and
// halts when the command fails, so that it exits with the command's exit code.
func (o *execOptions) toRunOptions() *runOptions {
	r := defaultRunOptions()
	r.literal, r.jobName, r.halt = true, "exec", "now,fail=1"
	r.input.Pack.MaxArgs, r.descriptors = 0, o.descriptors
	r.job = o.clusterOptions
	r.job.Retries, r.job.Files.Carry = 1, o.Files.Carry || !o.Anywhere
	if i := slices.IndexFunc(attendant.NodeFlags, o.Files.Explicit.Has); i >= 0 && !o.Files.CarriesFiles() {
		r.carryImpliedBy = attendant.NodeFlags[i]
	}
	r.explicit = func(name string) bool {
		switch name {
		case "nice":
			return o.Demands.Nice != 0
		case "max-level", "socket", "data-dir":
			return o.Files.Explicit.Has(name)
		}
		return false
	}
	return r
}

// explainCarryError adds the responsible flag to the error for files that cannot be carried.
func (o *runOptions) explainCarryError(err error) error {
	if o.carryImpliedBy == "" {
		return fmt.Errorf("--carry: %w", err)
	}
	return fmt.Errorf("--%s implies --carry, which sends your files to the node: %w; or add --anywhere to use the node's own files", o.carryImpliedBy, err)
}
