package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/batchscript"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/copies/succession"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/jobspec"
)

var submitLong = `Submit commands to this machine's node as a background job, print the job's ID and return
immediately. The node runs the commands, shares them with idle nodes, and records how each command ended. Pass the
ID to "filch logs", "filch wait", "filch jobs" or "filch cancel".

With :::, :::: or --arg-file, the job has one task for each input, as in "filch run". Otherwise it has a single
task. If you give that task's command as one argument that does not name a program, such as 'make && make test',
your shell runs it. Tasks are named JOB/INDEX, counted from 0.

The commands run in your current directory with your current environment. Another node runs them only if it was
started with "filch up --accept exec" and shares that directory, for example over NFS. Without a shared directory,
use --carry to send your files and copy the changes back, or use --anywhere if the commands need no files.

The node that stores the job is called its home node. Once the ID is printed, the job is on disk and survives a
restart of that node. To let the job continue while this machine is off, choose another home node with --home NODE,
or let filch choose with --home auto. If that node lacks your directory, --home implies --carry. To let the job
survive the permanent loss of its home node, use --copies 2: another node then takes the job over after ` + render.InWords(succession.DefaultDelay) + `.

With --each, the job runs once on every node that accepts commands, and waits a week for those that are away.
A file or a pipe on standard input, of up to 512 KiB, is stored with such a job, and reaches every command.

With --file, filch reads groups of tasks and their dependencies from a job file, and submits each group as a
separate job. Other flags on the command line apply to all groups.`

// maxSubmittedTries is the highest value of --retries, because the scheduler counts a task's retries in a byte.
const maxSubmittedTries = math.MaxUint8 + 1

// submitOptions are the flags of "filch submit".
type submitOptions struct {
	jobflags.Flags
	input         inputs.Flags
	jobFile       string // the value of --file
	results       cli.NonEmptyString
	dryRun        bool
	replicas      int
	takeoverAfter string

	// taskPerInput is set by "filch run --detach". The job then always has one task per input, and reads the inputs
	// from standard input if no other source is given.
	taskPerInput bool

	isHomeImplied bool // a cluster-wide resource has chosen the home node, and the user has not
	refusesCarry  bool // the user has given --carry=false

	// warnings prints the notices that --quiet does not suppress: those about skipped nodes and standard input. The
	// groups of a job file share it.
	warnings *inputs.Hints
	stdin    []byte // the standard input of a job with --each

	hints      *inputs.Hints  // shared by the groups of a job file; nil for other jobs
	flags      *pflag.FlagSet // the parsed flags; nil for "filch run --detach"
	fileChoice folder.Choice  // the files to transfer; setCommands adds those of each command

	scripts batchscript.Checker // reads each program once for all groups of a job file
}

// NewCmd returns the command "filch submit".
func NewCmd() *cobra.Command {
	var o submitOptions
	c := &cobra.Command{
		Use:   "submit [flags] [--] command [argument…] [::: value…] [:::: file…]",
		Short: "Submit commands as a background job",
		Long:  submitLong,
		Example: `  job=$(filch submit --name thumbs -- convert {} {.}.jpg ::: *.png)
  filch wait $job && filch jobs $job
  filch wait $(filch submit --file sky.toml)
  filch submit --anywhere --env SEED=1 --require gpu=a100 -- ./simulate`,
		ValidArgsFunction: jobflags.CompleteCommand,
		RunE: func(c *cobra.Command, args []string) error {
			o.NoteInheritedThreads(c.ErrOrStderr())
			return o.submit(cli.ContextOf(c), args, c.InOrStdin(), c.OutOrStdout(), c.ErrOrStderr())
		},
	}
	o.register(c)
	return c
}

func (o *submitOptions) register(c *cobra.Command) {
	f := c.Flags()
	f.SetInterspersed(false)
	f.SortFlags = false
	f.StringVar(&o.Demands.Title, "name", "", "give the job a `NAME`, which you can use in place of its ID")
	f.StringVar(&o.jobFile, "file", "",
		"submit the groups of tasks in the TOML job file `FILE`, or in standard input if FILE is -")
	f.BoolVar(&o.dryRun, "dry-run", false, "check the job and print its commands, but do not submit it")
	f.IntVar(&o.replicas, "copies", 0,
		"keep replicas of the job on `N` other nodes, so that another node can take it over; with 2, the job "+
			"survives the loss of any one node")
	f.StringVar(&o.takeoverAfter, "takeover-after", "",
		"with --copies 2 or more, move the job when its home node has been unreachable for `TIME` instead of "+
			render.InWords(succession.DefaultDelay)+"; with \"never\", the job waits for \"filch take\"")
	f.Var(&o.results, "results",
		"also write each task's output to the files stdout and stderr in its own directory below `DIR`, as \"filch run\" does")
	f.IntVar(&o.Retries, "retries", 1, "try each command up to `N` times in total until it succeeds, from 1 to "+strconv.Itoa(maxSubmittedTries))
	o.RegisterTimeout(f)
	o.Flags.Register(c, "")
	registerDeviceLimit(f)
	o.input.Register(f)
	for _, name := range o.input.AdvancedFlags() {
		f.Lookup(name).Hidden = true
	}
	o.flags = f
	if err := c.MarkFlagFilename("file", "toml"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	if err := c.MarkFlagDirname("workdir"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	if err := c.MarkFlagDirname("results"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	cli.CompleteWords(c, map[string][]string{"name": nil, "max-args": nil, "timeout": nil, "copies": nil, "takeover-after": {"never"}})
	o.RegisterCompletions(c)
	c.SetFlagErrorFunc(cli.ExplainRefusedFlags(ForegroundOnlyFlags))
}

// submit builds a job from the command line, submits it to the node and prints its ID.
func (o *submitOptions) submit(ctx context.Context, args []string, stdin io.Reader, out, notices io.Writer) error {
	o.warnings = &inputs.Hints{Out: notices}
	if o.jobFile != "" && o.results != "" {
		return errors.New("--results cannot be used with --file, because the groups would write to the same files: redirect the output in their commands")
	}
	if o.jobFile != "" {
		return o.submitFile(ctx, args, stdin, out, notices)
	}
	words, sources := o.input.SplitArgs(args)
	return o.submitCommand(ctx, words, sources, stdin, out, notices)
}

// submitCommand submits a job that runs the command words for the inputs in sources, and prints its ID.
func (o *submitOptions) submitCommand(ctx context.Context, words []string, sources []parallel.Source, stdin io.Reader, out, notices io.Writer) error {
	s, err := o.baseSubmission()
	if err != nil {
		return err
	}
	o.input.WarnOfMisplacedWords(notices, words, sources)
	if err := o.setCommands(&s, words, sources, stdin, notices); err != nil {
		return err
	}
	readsInputs := inputs.ReadsInputsFromStdin(sources) || o.taskPerInput && len(sources) == 0
	if !o.Each && !readsInputs {
		if err := checkUnusedInput(ctx, stdin, o.warnings.Out); err != nil {
			return err
		}
	}
	if o.Each {
		if err := o.input.CheckWithoutInputs(sources); err != nil {
			return err
		}
		render.Notices(notices, o.input.NoticesWithoutInputs(words, sources, stdin))
	}
	if o.Each && !inputs.ReadsInputsFromStdin(sources) {
		if o.stdin, err = readStoredInput(ctx, stdin, o.warnings.Out); err != nil {
			return err
		}
	}
	if err := o.applyPlacement(ctx, &s, notices); err != nil {
		return err
	}
	return o.submitAll(ctx, []control.Submission{s}, out, notices)
}

// applyPlacement completes the settings of s that determine where its commands can run: the home node for cluster-wide
// resources, --max-level, the default for --carry, and the files to transfer.
func (o *submitOptions) applyPlacement(ctx context.Context, s *control.Submission, notices io.Writer) error {
	if err := o.setHomeToResourceManager(ctx, s); err != nil {
		return err
	}
	if err := o.limitDistance(ctx, s); err != nil {
		return err
	}
	if s.Dir != "" && o.Home == "" && o.replicas == 0 && !s.Local {
		s.Carry = o.Files.ApplyCarryDefault(s.Dir, notices)
	}
	o.refusesCarry = o.Files.Explicit.Has("carry") && !o.Files.CarriesFiles()
	s.Send, s.Fetch = o.fileChoice.Send, o.fileChoice.Fetch
	return o.assignNodes(ctx, s, notices)
}

// limitDistance applies --max-level to s, in the form of ordinary constraints.
func (o *submitOptions) limitDistance(ctx context.Context, s *control.Submission) error {
	switch {
	case o.MaxLevel == "" || o.MaxLevel == jobflags.LevelRemote:
		return nil
	case o.MaxLevel == jobflags.LevelHost && o.Home != "":
		return errors.New("--max-level host keeps the commands on this machine, so the job cannot have another home node: use --local to keep them on that node")
	}
	client, err := o.Node.Find(ctx)
	if err != nil {
		return err
	}
	node, err := client.Node(ctx)
	if err != nil {
		return err
	}
	return o.ApplyMaxLevel(&s.Demands, node)
}

// setHomeToResourceManager makes the node that manages a cluster-wide resource, such as cluster:licence, the home of a job
// that needs this resource. It does nothing if --home is set.
func (o *submitOptions) setHomeToResourceManager(ctx context.Context, s *control.Submission) error {
	t, err := fit.Terms(&s.Demands)
	if err != nil || len(t.Needs.ClusterWide()) == 0 || o.Home != "" {
		return err
	}
	client, err := o.Node.Find(ctx)
	if err != nil {
		return err
	}
	members, err := client.Members(ctx)
	if err != nil {
		return err
	}
	m, need, err := fit.Counter(&t.Needs, members)
	switch {
	case err != nil || m.Self:
		return err
	case o.Files.CarriesFiles():
		return fmt.Errorf("--need %s: node %s manages this cluster-wide resource and must be the job's home node: to use --carry, "+
			"submit the job on that node's machine", need, cmp.Or(m.Name, m.ID))
	}
	o.Home, o.isHomeImplied = cmp.Or(m.ID, m.Name), true
	return nil
}

// submitAll submits the jobs, either all of them or none, and prints their IDs.
func (o *submitOptions) submitAll(ctx context.Context, all []control.Submission, out, notices io.Writer) error {
	if err := jobflags.CheckGroupCheckpoints(all); err != nil {
		return err
	}
	if o.dryRun {
		return o.printPlans(ctx, all, out, notices)
	}
	client, err := o.Node.Find(ctx)
	if err != nil {
		return err
	}
	var members []control.Member
	hints := inputs.Hints{Out: notices} // prints each notice once for all groups
	for i := range all {
		s := &all[i]
		// A job file may have thousands of groups, so fetch the member list again only when necessary.
		if i == 0 || len(jobflags.ReturningNodesFor(s, members)) > 0 {
			jobflags.AwaitReturningNodes(ctx, client, func(m []control.Member) []string { members = m; return jobflags.ReturningNodesFor(s, m) }, func(format string, args ...any) {
				fmt.Fprintf(notices, "filch: "+format+"\n", args...)
			})
		}
	}
	if err := o.resolveHome(ctx, client, members, all, notices); err != nil {
		return err
	}
	if err := o.checkResultsReachable(&all[0]); err != nil {
		return err
	}
	for i := range all {
		// The home node may know a name that this machine's node has yet to learn, so it has the last word on those.
		_, err := o.compile(&all[i], members, &hints)
		if err != nil && !errors.As(err, new(jobspec.DemandError)) {
			return err
		}
	}
	jobs, err := o.submitToHome(ctx, client, all, notices)
	if err != nil {
		return err
	}
	for i := range all {
		// Another home node has already checked that it shares the directory, or has been sent the files.
		if notice := sharedDirNotice(&all[i], members); notice != "" && o.Home == "" {
			hints.Print(render.Sanitize(notice))
		}
	}
	for _, j := range jobs {
		id := j.ID // scripts get the ID, because node names may change
		if render.IsTerminal(os.Stdout) {
			id = render.JobRef(members, id)
		}
		if _, err := fmt.Fprintln(out, id); err != nil {
			return err
		}
	}
	if o.Home != "" && all[0].Carry {
		return awaitUpload(ctx, client, o.Home, jobs, notices)
	}
	return nil
}

// baseSubmission validates the flags and returns a submission with the settings that all commands share, but without
// commands.
func (o *submitOptions) baseSubmission() (s control.Submission, err error) {
	if err := cmp.Or(o.applyDeviceLimit(), o.ApplyEach(), o.Check()); err != nil {
		return s, err
	}
	switch {
	case o.Each && o.results != "":
		return s, jobflags.ErrEachResults
	case o.Retries < 1 || o.Retries > maxSubmittedTries:
		return s, fmt.Errorf("--retries: %d is not between 1 and %d", o.Retries, maxSubmittedTries)
	case o.replicas < 0:
		return s, fmt.Errorf("--copies: %d must not be negative", o.replicas)
	case o.Files.CarriesFiles() && o.replicas > 0 && o.Home == "":
		return s, errors.New("--carry with --copies requires --home: choose another node to store the job's files")
	}
	if o.Workdir != "" {
		if _, err := jobflags.CheckWorkdir(o.Workdir); err != nil && strings.Contains(o.Workdir, "{") && !strings.Contains(o.Workdir, "${") {
			return s, fmt.Errorf("--workdir: a submitted job has one directory for all tasks: begin the command with %q instead", "cd "+o.Workdir+" &&")
		} else if err != nil {
			return s, fmt.Errorf("--workdir: %w", err)
		}
	}
	dir, err := filepath.Abs(o.Workdir)
	if err != nil && !o.Anywhere {
		return s, err
	}
	s, unset, err := o.Describe(dir)
	if err != nil {
		return s, err
	}
	if len(unset) > 0 {
		return s, fmt.Errorf("--env: the variable %s is not set; give it a value: %[1]s=VALUE", unset[0])
	}
	s.Copies = o.replicas
	s.MinLimits = jobspec.LimitsByName(proc.CurrentRlimits())
	if s.TakeoverSeconds, err = o.parseTakeoverAfter(); err != nil {
		return s, err
	}
	if err := o.ApplyGangAndStartTime(&s, time.Now()); err != nil {
		return s, err
	}
	if s.TimeoutSeconds, err = o.TimeoutSeconds(); err != nil {
		return s, err
	}
	if !o.Anywhere {
		s.Umask = umask()
	}
	return s, nil
}

// parseTakeoverAfter returns the value of control.Submission.TakeoverSeconds.
func (o *submitOptions) parseTakeoverAfter() (seconds float64, err error) {
	switch o.takeoverAfter {
	case "":
		return 0, nil
	case "never":
		return -1, nil
	}
	delay, err := parallel.ParseDuration(o.takeoverAfter)
	if err != nil || delay <= 0 {
		return 0, fmt.Errorf("--takeover-after: %q is not a delay: use a time such as 30s or 10m, or \"never\"", o.takeoverAfter)
	}
	return delay.Seconds(), succession.CheckDelay(delay, o.replicas)
}

// These errors refuse the command or the inputs of a job.
var (
	errSlotNumber    = errors.New("{%} (the slot number) cannot be used in a submitted job, because only a foreground \"filch run\" has job slots: remove it from the command")
	errNoInputs      = errors.New("there are no inputs, so there is nothing to run")
	errTooManyInputs = fmt.Errorf("there are more than %d inputs: submit them as several jobs", defaults.MaxJobTasks)
)

// setCommands sets the tasks of s: either the command as it stands, or one command for each input. It writes hints for
// the user to notices.
func (o *submitOptions) setCommands(s *control.Submission, words []string, sources []parallel.Source, stdin io.Reader, notices io.Writer) error {
	one := len(sources) == 0 && !o.taskPerInput
	files := o.Files.Selection(one)
	o.fileChoice = files.Choice
	if one && len(words) == 0 {
		return errors.New("submit: give a command (see filch submit --help)")
	}
	if one && !o.Each && inputs.SeemsToExpectInputs(words, stdin) {
		render.Notices(notices, []string{inputs.SubmitBracesNotice})
	}
	if one {
		results, err := o.parseResults(nil)
		checkpoints, _ := jobflags.NewCheckpointNames(o.Files.Checkpoints, nil) // a literal name needs no parsing
		if err = errors.Join(err, addResults(s, results, parallel.Row{Seq: 1}), checkpoints.AddTo(s, parallel.Row{Seq: 1})); err != nil {
			return err
		}
	}
	if one && (o.input.Quote || !shell.IsLine(o.Workdir, words)) {
		s.Commands = []control.Command{{Argv: words}} // runs without a shell
		return nil
	}
	sh, err := shell.Choose(o.Workdir)
	switch {
	case err != nil:
		return fmt.Errorf("submit: %w", err)
	case one:
		s.Commands = []control.Command{sh.SubmittedCommand(nil, words[0])}
		return nil
	case o.input.Pack.MaxArgs < 1 && !o.taskPerInput:
		return fmt.Errorf("--max-args: %d must be at least 1", o.input.Pack.MaxArgs)
	}
	if !o.input.Quote {
		shell.WarnOfSplitting(notices, words)
	}
	hints := cmp.Or(o.hints, &inputs.Hints{Out: notices})
	in, err := o.input.Open(words, sources, inputs.Settings{Stdin: stdin, Hints: hints, Dialect: inputs.Native, Syntax: sh.Syntax, MaxJobs: 1})
	if err != nil {
		return err
	}
	if in.Template.UsesSlot() {
		return errors.Join(errSlotNumber, in.Rows.Close())
	}
	if err := in.AddShuffleTotalAndPerl(&o.input, nil); err != nil {
		return err
	}
	defer in.Rows.Close()
	results, err := o.parseResults(in.Language)
	if err != nil {
		return err
	}
	checkpoints, err := jobflags.NewCheckpointNames(o.Files.Checkpoints, in.Language)
	if err != nil {
		return err
	}
	var all control.CommandList
	t, values := in.Template, make([]string, 0, control.MaxValues)
	for {
		row, err := in.Rows.Next()
		switch {
		case err == io.EOF && all.Len() == 0:
			return errNoInputs
		case err == io.EOF:
			return all.Fill(s)
		case err != nil:
			return err
		case t.Skips(row):
			continue
		case all.Len() == defaults.MaxJobTasks:
			return errTooManyInputs
		}
		if err := errors.Join(files.AddRowPaths(row, &o.fileChoice), addResults(s, results, row), checkpoints.AddTo(s, row)); err != nil {
			return err
		}
		line := t.Line(row)
		all.Add(sh.SubmittedCommand(shell.WordsOf(t, row, line), line), t.AppendValues(values, row))
		if err := all.CheckSize(); err != nil {
			return err
		}
	}
}

// sharedDirNotice returns a notice if a job would wait for the nodes of --on, but does not send them its files. Only such
// a node can tell whether it shares the directory, and it may be away for days. The result is "" for other jobs.
func sharedDirNotice(s *control.Submission, members []control.Member) string {
	isSelf := func(name string) bool { return control.MemberNamed(members, name).Self }
	if len(s.On) == 0 || s.LostAfterSeconds == 0 || s.Anywhere || s.Carry || slices.ContainsFunc(s.On, isSelf) {
		return ""
	}
	return "the job can run on " + strings.Join(s.On, " or ") + " only if that node shares the directory " + s.Dir +
		": otherwise cancel the job, and submit it with --anywhere to use the node's own files, or with --carry to send yours"
}
