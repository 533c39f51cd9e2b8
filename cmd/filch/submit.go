package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal"
)

const submitLong = `Leave commands with this machine's node and return at once. The node runs them on its cores, lets other
nodes take some, and remembers how each ended. The job is on disk when its ID is printed, and survives a restart of
the node. With --home another node has it: one that stays on, while this machine sleeps or is gone. With
--copies 2 the job also survives the loss of its node: see "filch take".

With ::: or ::::, or an --arg-file, there is a command for each input, as with "filch run". Without, the
words are one command; a single word that is no program is a line for your shell.

The commands run in this directory with this environment. Another node runs them if it accepts commands
(filch up --accept exec) and proves that it has the same directory. With --carry it needs none: the files that a
command opens come along, and what it changes comes back. With --anywhere they run in an empty directory, with
the variables that --env names.

With --file, a job file has groups of tasks, and says which wait for which; each group is a job. Other flags hold for
all groups.

Prints the job's ID, for filch attach, logs, jobs, wait, cancel and explain. A task is JOB/INDEX, counted from 0.`

// submitOptions are the flags of submit.
type submitOptions struct {
	jobOptions
	inputOptions
	file   string // a job file
	copies int
	keep   bool

	// For "filch run --detach": there is a command for each input, and standard input has the inputs unless something else does.
	each bool

	flags  *pflag.FlagSet // that they were read from; nil for "filch run --detach"
	choice carry.Choice   // of the files that go along; commands adds what each names
}

// newSubmitCmd is `filch submit`.
func newSubmitCmd() *cobra.Command {
	var o submitOptions
	c := &cobra.Command{
		Use:   "submit [flags] [--] command [argument…] [::: value…] [:::: file…]",
		Short: "Leave commands with the node and return at once",
		Long:  submitLong,
		Example: `  job=$(filch submit --name thumbs -- convert {} {.}.jpg ::: *.png)
  filch wait $job && filch jobs $job
  filch wait $(filch submit --file sky.toml)
  filch submit --anywhere --env SEED=1 --require gpu=a100 -- ./simulate`,
		ValidArgsFunction: completeCommand,
		RunE: func(c *cobra.Command, args []string) error {
			return o.submit(contextOf(c), args, c.InOrStdin(), c.OutOrStdout(), c.ErrOrStderr())
		},
	}
	o.register(c)
	return c
}

func (o *submitOptions) register(c *cobra.Command) {
	f := c.Flags()
	f.SetInterspersed(false)
	f.SortFlags = false
	f.StringVar(&o.Title, "name", "", "`NAME` of the job, for people")
	f.StringVar(&o.file, "file", "", "submit the groups of tasks that the job file `FILE` has, in TOML; - is standard input")
	f.IntVar(&o.copies, "copies", 0, "keep the job at `K` other nodes, too, so that \"filch take\" can go on with it there; 2 survive the loss of any node")
	f.IntVar(&o.retries, "retries", 1, "try a command up to `N` times until it succeeds, 256 at most")
	f.StringVar(&o.timeout, "timeout", "", "end a command after `TIME`: 10, 1m30s, 2h")
	o.jobOptions.register(f, "")
	f.StringArrayVar(&o.env, "env", nil, "with --anywhere: set `NAME=VALUE`, or pass NAME on; may be repeated")
	f.BoolVar(&o.Local, "local", false, "only on the local node")
	f.BoolVar(&o.keep, "keep", false, "a node that is cut off goes on with what it runs")
	o.inputOptions.register(f)
	for _, name := range o.rare() {
		f.Lookup(name).Hidden = true
	}
	o.flags = f
	o.node.register(c)
	if err := c.MarkFlagFilename("file", "toml"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	if err := c.MarkFlagDirname("workdir"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	c.MarkFlagsMutuallyExclusive("anywhere", "workdir")
	completeWords(c, map[string][]string{"name": nil, "max-args": nil, "timeout": nil, "copies": nil})
	o.complete(c)
	c.SetFlagErrorFunc(explainFlagError)
}

// submit reads the command line, leaves the job with the node and prints its ID.
func (o *submitOptions) submit(ctx context.Context, args []string, stdin io.Reader, out, notices io.Writer) error {
	if o.file != "" {
		return o.submitFile(ctx, args, stdin, out, notices)
	}
	s, err := o.submission()
	if err != nil {
		return err
	}
	if s.Commands, err = o.commands(args, stdin, notices); err != nil {
		return err
	}
	if err := o.travels(ctx, &s, notices); err != nil {
		return err
	}
	return o.leave(ctx, []control.Submission{s}, out, notices)
}

// travels completes a submission with what decides where its commands can run.
func (o *submitOptions) travels(ctx context.Context, s *control.Submission, notices io.Writer) error {
	if err := o.findCounter(ctx, s); err != nil {
		return err
	}
	if s.Dir != "" && o.home == "" && o.copies == 0 && !o.Local {
		s.Carry = o.byDefault(s.Dir, notices)
	}
	s.Send, s.Fetch = o.choice.Send, o.choice.Fetch
	return nil
}

// findCounter has a job that needs resources of the whole cluster, such as cluster:licence, be left with the node that
// counts them.
func (o *submitOptions) findCounter(ctx context.Context, s *control.Submission) error {
	t, err := fit.Terms(&s.Demands)
	if err != nil || len(t.Needs.ClusterWide()) == 0 || o.home != "" {
		return err
	}
	client, err := o.node.find(ctx)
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
	case o.carries():
		return fmt.Errorf("--need %s: %s counts it, and is the home of the job: --carry takes files of that machine "+
			"only, so submit it there", need, cmp.Or(m.Name, m.ID))
	}
	o.home = cmp.Or(m.ID, m.Name)
	return nil
}

// leave leaves jobs with the node, all or none, and prints their IDs.
func (o *submitOptions) leave(ctx context.Context, all []control.Submission, out, notices io.Writer) error {
	client, err := o.node.find(ctx)
	if err != nil {
		return err
	}
	var members []control.Member
	said := ""
	for i := range all {
		s := &all[i]
		awaitBack(ctx, client, func(m []control.Member) []string { members = m; return awaited(s, m) }, func(format string, args ...any) {
			fmt.Fprintf(notices, "filch: "+format+"\n", args...)
		})
		if lacked := fit.Unpreferred(s.Prefer, members); lacked != said {
			said = lacked
			fmt.Fprintf(notices, "filch: %s\n", lacked)
		}
		if o.isLeftHere(members) {
			o.home = ""
		}
		if o.home != "" && !s.Anywhere && !s.Carry {
			proof, err := steal.NewProof(s.Dir)
			if err != nil {
				return fmt.Errorf("--home: that node has to find a file in the job's directory: %w (--anywhere does without the directory)", err)
			}
			defer proof.Remove()
			s.Proof = &control.DirProof{File: proof.File, Content: proof.Nonce[:]}
		}
	}
	if o.home == "" && isTerminal(os.Stderr) {
		fmt.Fprint(notices, suggestHome(members, func(m *control.Member) (string, bool) { return hasRoom(ctx, client, m, &all[0]) }))
	}
	var jobs []control.Job
	if o.home != "" && all[0].Carry {
		jobs, err = send(ctx, client, o.home, all, notices)
	} else if len(all) > 1 {
		jobs, err = client.SubmitTogether(ctx, o.home, all)
	} else {
		var j control.Job
		j, err = client.SubmitAt(ctx, o.home, all[0])
		jobs = append(jobs, j)
	}
	if err != nil {
		return err
	}
	for _, j := range jobs {
		id := j.ID // scripts keep it, and names may change
		if isTerminal(os.Stdout) {
			id = jobAmong(members, id)
		}
		if _, err := fmt.Fprintln(out, id); err != nil {
			return err
		}
	}
	if o.home != "" && all[0].Carry {
		sayClose(ctx, client, o.home, jobs[0], notices)
	}
	return nil
}

// submission is what the flags say of all commands.
func (o *submitOptions) submission() (s control.Submission, err error) {
	switch {
	case o.retries < 1 || o.retries > 256:
		return s, fmt.Errorf("--retries: %d is not between 1 and 256", o.retries)
	case o.copies < 0:
		return s, fmt.Errorf("--copies: %d must not be negative", o.copies)
	case o.carries() && o.anywhere:
		return s, errors.New("--carry takes the files of this folder along: leave out --anywhere")
	case o.carries() && o.copies > 0 && o.home == "":
		return s, errors.New("--carry with --copies: the files have to be at a node other than this one first: name it with --home")
	case len(o.env) > 0 && !o.anywhere:
		return s, errors.New("--env is for --anywhere; otherwise commands have all of this environment")
	}
	s = control.Submission{Anywhere: o.anywhere, Keep: o.keep, Copies: o.copies, Carry: o.carries(), Show: o.show, Private: o.private,
		AutoMemory: o.mem == autoMemory}
	if s.Demands, _, err = o.asked(); err != nil {
		return s, err
	}
	s.Retries = o.retries - 1
	if err := o.starts(&s, time.Now()); err != nil {
		return s, err
	}
	if o.timeout != "" {
		t, err := parallel.ParseDuration(o.timeout)
		if err != nil {
			return s, fmt.Errorf("--timeout: %w", err)
		}
		s.TimeoutSeconds = t.Seconds()
	}
	if o.anywhere {
		var missing []string
		if s.Env, missing = o.declared(); len(missing) > 0 {
			err = fmt.Errorf("--env: there is no variable %s to pass on; give it a value: %[1]s=VALUE", missing[0])
		}
		return s, err
	}
	s.Env, s.Umask = os.Environ(), umask()
	dir := o.workdir
	if dir != "" {
		if dir, err = workingDir(dir); err != nil {
			return s, fmt.Errorf("--workdir: %w", err)
		}
	}
	s.Dir, err = filepath.Abs(dir)
	return s, err
}

// commands are the job's tasks: one as it stands, or one for each input. Hints go to said.
func (o *submitOptions) commands(args []string, stdin io.Reader, said io.Writer) (all []control.Command, err error) {
	words, sources := o.split(args)
	return o.commandsFor(words, sources, stdin, said)
}

// commandsFor is commands with the words and inputs apart.
func (o *submitOptions) commandsFor(words []string, sources []parallel.Source, stdin io.Reader, said io.Writer) (all []control.Command, err error) {
	one := len(sources) == 0 && !o.each
	files := o.travel(one)
	o.choice = files.choice
	if one && len(words) == 0 {
		return nil, errors.New("submit: give a command (see filch submit --help)")
	}
	if one && (o.quote || !(&shell{dir: o.workdir}).isLine(words)) {
		return []control.Command{{Argv: words}}, nil // without any shell
	}
	sh, err := chooseShell(o.workdir)
	switch {
	case err != nil:
		return nil, fmt.Errorf("submit: %w", err)
	case one:
		return []control.Command{sh.submitted(nil, words[0])}, nil
	case o.maxArgs < 1 && !o.each:
		return nil, fmt.Errorf("--max-args: %d is less than one", o.maxArgs)
	}
	if !o.quote {
		hintAtSplit(said, words)
	}
	in, err := o.open(words, sources, way{stdin: stdin, dialect: filchRun, syntax: sh.syntax, jobs: 1})
	if err != nil {
		return nil, err
	}
	if in.template.UsesSlot() {
		return nil, errors.Join(errors.New("there are no slots that {%} could be the number of"), in.rows.Close())
	}
	if err := in.complete(&o.inputOptions); err != nil {
		return nil, err
	}
	defer in.rows.Close()
	t := in.template
	for {
		row, err := in.rows.Next()
		switch {
		case err == io.EOF && len(all) == 0:
			return nil, errors.New("there are no inputs, so that there is nothing to run")
		case err == io.EOF:
			return all, nil
		case err != nil:
			return nil, err
		case len(all) == node.MaxTasks:
			return nil, fmt.Errorf("there are more than %d inputs: submit them as several jobs", node.MaxTasks)
		}
		if err := files.name(row, &o.choice); err != nil {
			return nil, err
		}
		line := t.Line(row)
		all = append(all, sh.submitted(wordsOf(t, row, line), line))
	}
}

// submitted is what does what the shell does with line, wherever it runs. The line that goes along is for people, and for
// nodes that have other ideas of the words; so it is one for sh.
func (s *shell) submitted(words []string, line string) control.Command {
	argv, script := s.travelling(words, line)
	if script == "" {
		var quoted []byte
		for i, w := range argv {
			if i > 0 {
				quoted = append(quoted, ' ')
			}
			quoted = parallel.AppendQuoted(quoted, w)
		}
		script = string(quoted)
	}
	return control.Command{Argv: argv, Line: script}
}

// Where a submitted job shows what a run prints or writes down.
const (
	inAttach = "give it to \"filch attach JOB\""
	inJobs   = "\"filch jobs JOB\" lists how each command ended"
)

// neverDetached are the flags of run that a submitted job has no use for, with what to do instead.
var neverDetached = []struct{ flag, instead string }{
	{"keep-order", inAttach},
	{"tag", inAttach},
	{"line-buffer", inAttach},
	{"ungroup", inAttach},
	{"output", inJobs + "; it has -o json, too"},
	{"results", "\"filch logs JOB/N\" prints the output of a command"},
	{"joblog", inJobs},
	{"resume", "the node remembers itself what is done"},
	{"bar", "\"filch jobs\" shows how far the job is"},
	{"eta", "\"filch jobs\" shows how far the job is"},
	{"halt", "\"filch cancel JOB\" ends the job"},
	{"delay", "--rate bounds how many commands start in a time"},
	{"jobs", "the node has a core for each command; --max-running bounds how many run at a time"},
	{"max-procs", "the node has a core for each command; --max-running bounds how many run at a time"},
	{"max-level", "use --local, --on, or --require with a label such as rack=r1"},
	{"crash-limit", "the node gives a command up after 5 lost nodes"},
	{"join", "start a node here with \"filch up\""},
	{"join-file", "start a node here with \"filch up\""},
}

// detach leaves the commands of a run with this machine's node, as "filch submit" does, and prints the job's ID.
func (o *runOptions) detach(ctx context.Context, args []string, std streams) error {
	for _, f := range neverDetached {
		if o.given(f.flag) {
			return fmt.Errorf("--%s does not go with --detach: leave it out; %s", f.flag, f.instead)
		}
	}
	s := submitOptions{jobOptions: o.jobOptions, inputOptions: o.inputOptions, each: true, keep: o.cutOff == cutOffKeep}
	if s.cores == "" {
		s.cores = "1"
	}
	if o.given("job") {
		s.Title = o.jobName
	}
	notices := io.Writer(std.err)
	if o.quiet {
		notices = io.Discard
	} else {
		_, sources := o.split(args)
		hintIfTerminal(sources, std)
	}
	return s.submit(ctx, args, std.in, std.out, notices)
}
