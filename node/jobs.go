package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/jobfiles"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Job is a set of tasks that was submitted to a node. See its methods for waiting,
// cancelling and outcomes.
type Job = home.Job

// A TaskOutcome is what one task of a job ended in.
type TaskOutcome = home.Outcome

// JobCounts is how many tasks of a job are in which state.
type JobCounts = home.JobCounts

// Cancelled is what is known about a job's cancel.
type Cancelled = home.Cancelled

// A JobError says that a job has ended and not all of its tasks are done.
type JobError = home.JobError

// A TaskError is how a task failed, with all its retries.
type TaskError = home.TaskError

// ErrCancelled is the error of a task that had no outcome when its job was cancelled.
var ErrCancelled = home.ErrCancelled

// ErrTooMany is wrapped by errors for what is beyond a bound.
var ErrTooMany = home.ErrTooMany

// MaxTasks is how many tasks a job may have.
const MaxTasks = home.MaxTasks

// MaxJobs is how many unfinished jobs a node may have.
const MaxJobs = home.MaxJobs

// Where bounds where tasks may run. The zero value is: anywhere.
type Where = control.Where

// Common is what jobs of all kinds can ask for.
type Common = control.Demands

// A Command is one task of a CommandJob. Argv is executed as it is. If Line is there, too, the shell
// gets that instead where the two would not do the same; without Argv it always does.
type Command struct {
	Argv []string
	Line string
}

// A CommandJob is a job of operating-system commands.
type CommandJob struct {
	Common
	Commands []Command
	Dir      string        // where they run, an absolute path; they leave for nodes that prove they have it
	Anywhere bool          // in a scratch directory instead, on any node that runs commands
	Carry    bool          // on any node that runs commands, with the files of Dir that they open; what they change there comes back
	Send     []string      // with Carry: patterns of the files that go along, see carry.Choice; nil: all
	Fetch    []string      // the same of those that come back
	Env      []string      // "NAME=value"; the whole environment, or with Anywhere what is declared
	Umask    int           // negative: that of the node that runs them
	Timeout  time.Duration // for one command; 0: none
	// AutoMemory requests as much memory as commands of the same program have used on this node, instead of Memory. One that uses it up starts again with twice as much.
	AutoMemory bool
	Keep       bool // a node that is cut off goes on with what it runs
	// Durable has the job survive the node, for which the node needs a Config.DataDir: the next node with that directory goes on with the job, under its name.
	// A command whose outcome was recorded does not run again; one that ran on the node when that ended does.
	Durable bool
	// Copies is how many other members keep the job's records, so that the job can go on at another node if this one does not come back: see "filch take". It
	// makes the job durable, and needs as many members that accept commands. The job runs only while more than half of these nodes, this one included, reach
	// each other.
	Copies int
	// Gang has so many commands in a row start together, or none of them; 0: each by itself. Each learns FILCH_GANG_RANK, from 0, FILCH_GANG_SIZE, and
	// FILCH_GANG_HOSTS, the names of the nodes by rank, with commas between them.
	Gang int
	// Private has other users and nodes see only the job's name and counts. Nodes estimate time and memory for the commands of all private jobs together.
	Private bool
	At      time.Time // none of the commands starts before; zero: they start at once

	array        *control.Array        // in place of several Commands: one, for each number
	table        *control.CommandTable // all commands, if Commands has only the first
	dependencies []home.Link
	deferStart   bool               // nothing starts before home.Table.Start
	extraPaths   []string           // with Carry: further paths that commands may read and change
	received     *jobfiles.Received // with Carry: where the files are; nil: here
	submitter    *string            // the submitter, as command.Submitter returns it; nil: this process's user
}

// A CallJob is a job of calls of one registered function, one for each of Args.
type CallJob struct {
	Common
	Function string
	Args     [][]byte // belong to the node afterwards
	Durable  bool     // as for a CommandJob. A result may have 1 MiB then
}

// terms are what a job of this node leases its tasks by.
func (n *Node) terms(c *Common) (core.Terms, error) {
	if !n.isReady() {
		return core.Terms{}, errNotReady
	}
	if t, err := fit.Terms(c); err != nil || len(c.On)+len(c.Avoid) == 0 {
		return t, err
	}
	for end := time.Now().Add(memberListDelay); ; time.Sleep(memberListDelay / 50) {
		t, err := findMembers(n, func(all []Member) (core.Terms, error) { return fit.TermsAmong(c, all) })
		if err == nil || time.Now().After(end) {
			return t, err
		}
	}
}

// memberListDelay is how long a node that has joined may be missing in the lists of members other than the one through which it joined. A name that
// no node has is refused after that, unless byName still waits for names.
const memberListDelay = 500 * time.Millisecond

// SubmitCommands leaves a job of commands with this node, which is its home: the job lives
// as long as the node does, or longer if it is durable. The job itself is ended by Job.Cancel, not by ctx. A job that no known
// member could take is refused, with the reasons counted.
func (n *Node) SubmitCommands(ctx context.Context, c CommandJob) (*Job, error) {
	t, err := n.terms(&c.Common)
	if err != nil {
		return nil, err
	}
	if len(c.Commands) == 0 {
		return nil, errors.New("a job needs at least one command")
	}
	t.Kind, t.Keep, t.Durable, t.Name = task.KindProc, c.Keep, c.Durable || c.Copies > 0, programName(c.Commands[0])
	if c.array != nil && len(c.Commands) != 1 {
		return nil, errors.New("array: an array job must have exactly one command")
	}
	t.Sleep = t.Durable && c.Copies == 0
	if err := n.checkClusterResources(&t, c.Copies); err != nil {
		return nil, err
	}
	if (len(c.dependencies) > 0 || c.deferStart) && c.Copies > 0 {
		return nil, errDependentReplicas
	}
	if err := c.applyGang(&t); err != nil {
		return nil, err
	}
	if c.Private {
		t.Name = control.Private
	}
	grow := 0
	if c.AutoMemory {
		grow = n.work.commands.Peaks.Give(&t.Needs, t.Name)
	}
	header := command.Header{
		Dir: c.Dir, Anywhere: c.Anywhere, Env: c.Env, Umask: c.Umask, Timeout: c.Timeout,
		Cores: t.Needs.Cores.Ceil(), Memory: t.Needs.MostMemory(), Job: c.Title, Nice: c.Nice, By: command.Submitter(), Grow: grow,
	}
	if c.submitter != nil {
		header.By = *c.submitter
	}
	if c.Anywhere {
		header.Dir = ""
	}
	var runs []string // which nodes can execute the program
	if one := c.Commands[0]; !c.Anywhere {
		runs = fit.Program(c.Dir, firstWords(one))
		if (len(one.Argv) == 0 || command.ShellLine(one.Argv, one.Line) != "") && slices.Contains(runs, task.WebAssembly) {
			runs = nil // no shell can
		}
	}
	if c.Carry {
		if c.Anywhere || c.Copies > 0 && c.received == nil {
			return nil, errors.New("--carry cannot be combined with --anywhere, and can be combined with --copies only if --home names another node")
		}
		header.Dir, header.Carry = command.NoDir, &command.Carry{Root: c.Dir, Choice: carry.Choice{Send: c.Send, Fetch: c.Fetch}}
		if c.received != nil {
			header.Carry.Away, header.Carry.Env, runs = &c.received.Away, c.Env, nil
		} else if !slices.Contains(runs, task.WebAssembly) {
			if err := n.work.files.ExposeMachine(&header, c.Env, toJobfilesCommands(c.Commands), c.extraPaths); err != nil {
				return nil, fmt.Errorf("carry: %w", err)
			}
		}
	}
	if c.Carry || slices.Contains(runs, task.WebAssembly) {
		t.Where.Require = append(t.Where.Require, runs...)
	}
	s := home.Submission{Title: c.Title, Terms: t, At: c.At, After: c.dependencies, Later: c.deferStart}
	if c.array != nil {
		if s.Series, err = arraySeries(c.Commands[0], c.array.First, c.array.Last); err != nil {
			return nil, err
		}
		c.Commands = nil
	}
	if c.table != nil {
		if s.Series, err = tableSeries(c.table); err != nil {
			return nil, err
		}
		c.Commands = nil
	}
	for i, one := range c.Commands {
		body := command.Body{Argv: one.Argv, Line: one.Line, Seq: uint64(i + 1)}
		b, err := body.Append(nil)
		if err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		s.Bodies = append(s.Bodies, b)
	}
	return n.launch(ctx, &c, &header, s)
}

// checkClusterResources checks a job of commands that needs resources of the whole cluster, and sees to it that its commands end
// with their leases: the licence of one that runs on somewhere would be lent twice.
func (n *Node) checkClusterResources(t *core.Terms, copies int) error {
	needs := t.Needs.ClusterWide()
	if len(needs) == 0 {
		return nil
	}
	if !task.HasAll(n.config.supplies, needs) {
		return fmt.Errorf("this node does not have %s=%v: submit the job to the node that has this cluster-wide resource (filch submit finds "+
			"it), or declare the resource with filch up --has", needs[0].Name, needs[0].Amount)
	}
	switch {
	case copies > 0:
		return fmt.Errorf("%s: a job that needs a cluster-wide resource cannot have replicas, because no other node could take it over: remove --copies",
			needs[0].Name)
	case t.Keep && !t.Where.Local: // no command that stays here is ever cut off
		return fmt.Errorf("%s: with --keep, commands on an unreachable node could still use this resource after filch gives it to another node: "+
			"remove --keep, or add --local", needs[0].Name)
	}
	t.Sleep, t.Idempotent = false, false
	return nil
}

var errClusterResourceForCall = errors.New("Go functions cannot use cluster-wide resources: submit the work as a command")

// launch submits the tasks of a job of commands, with what they need at other nodes: a proof of their directory, or its files.
func (n *Node) launch(ctx context.Context, c *CommandJob, header *command.Header, s home.Submission) (j *Job, err error) {
	t := &s.Terms
	if header.Carry != nil {
		rand.Read(header.Carry.Key[:]) // never fails
		header.Carry.Folder = header.Carry.Key
		header.Carry.Checks = header.Carry.Away == nil
		t.Carries, t.Origin = true, header.Carry.Away != nil
		if err := n.work.files.Open(header.Carry, time.Now()); err != nil {
			return nil, fmt.Errorf("carry: %w", err)
		}
	}
	s.Show, s.Open = command.Show, openResult
	s.Header, err = header.Append(nil)
	var proof *steal.Proof
	if err == nil && header.Carry == nil && !c.Anywhere && !t.Where.Local && n.network != nil {
		var unproved error
		if proof, unproved = n.proveDir(header.By, c.Dir); unproved != nil {
			// A directory where this node cannot write cannot be proved to other nodes: the commands stay here.
			n.log.Info("a job's commands run only on this node, because filch cannot check whether other nodes see the job's working directory on a shared file system", "dir", c.Dir, "err", unproved)
			t.Where.Local = true
		} else {
			t.Where.Dir = &proof.Dir
		}
	}
	if err == nil && n.Joined() { // else an able member may still appear
		err = fit.Admit(t, n.Members())
	}
	if err == nil {
		j, err = n.work.submitReplicated(ctx, c, s)
	}
	if err != nil {
		proof.Remove()
		n.work.files.Close(header.Carry)
		return nil, err
	}
	if header.Carry != nil {
		n.work.files.Attach(j, header.Carry, toJobfilesCommands(c.Commands))
	}
	if proof != nil {
		n.work.goTracked(func() { <-j.Done(); proof.Remove() })
	}
	return j, nil
}

// toJobfilesCommands converts commands to the type that package jobfiles takes.
func toJobfilesCommands(all []Command) []jobfiles.Command {
	converted := make([]jobfiles.Command, len(all))
	for i, c := range all {
		converted[i] = jobfiles.Command(c)
	}
	return converted
}

// programName is what estimates of a command are kept by: its first word.
func programName(c Command) string {
	const most = 128
	name := "sh"
	if words := strings.Fields(firstWords(c)); len(words) > 0 {
		name = filepath.Base(words[0])
	}
	return name[:min(len(name), most)]
}

// firstWords is the line of a command that a shell runs, else the name of the program.
func firstWords(c Command) string {
	if line := command.ShellLine(c.Argv, c.Line); line != "" {
		return line
	}
	if len(c.Argv) > 0 {
		return c.Argv[0]
	}
	return c.Line
}

// openResult takes a command's result apart.
func openResult(value []byte) (home.Printed, error) {
	r, err := command.DecodeResult(value)
	return home.Printed{Stdout: r.Stdout, Stderr: r.Stderr, Signal: r.Signal, Reason: r.Reason, Peak: r.Usage.MaxMemory}, err
}

// SubmitCalls leaves a job of calls with this node. It need not know the function itself;
// then others run the calls.
func (n *Node) SubmitCalls(ctx context.Context, c CallJob) (*Job, error) {
	t, err := n.terms(&c.Common)
	if err != nil {
		return nil, err
	}
	if err := n.checkCallTerms(c.Function, &t); err != nil {
		return nil, err
	}
	t.Kind, t.Name, t.Durable = task.KindFunc, c.Function, c.Durable
	return n.work.table.Submit(ctx, home.Submission{Title: c.Title, Terms: t, Header: []byte(c.Function), Bodies: c.Args})
}

// checkCallTerms keeps calls away from this node if it does not know the function: its own tasks
// are tried here whatever it announces.
func (n *Node) checkCallTerms(function string, t *core.Terms) error {
	if len(t.Needs.ClusterWide()) > 0 {
		return errClusterResourceForCall
	}
	if t.Spread != "" && n.Joined() {
		if err := fit.CheckSpread(t, n.Members()); err != nil {
			return err
		}
	}
	if n.functions.Lookup(function) != nil {
		return nil
	}
	if n.network == nil || t.Where.Local {
		return fmt.Errorf("function %q is not registered on this node; register it first", clip(function))
	}
	t.Where.Avoid = append(t.Where.Avoid, core.PeerID(n.self.identity.ID().String()))
	return nil
}

// CallOptions are the terms of calls.
type CallOptions struct {
	Common
	Function string
}

// Calls are the calls of one function under one set of options: Call waits, Go calls
// back. See Node.Calls.
type Calls = home.Calls

// Calls returns what calls a function, on this node or wherever a node takes the call
// from it. Keep it: looking it up costs more than a call.
func (n *Node) Calls(ctx context.Context, o CallOptions) (*Calls, error) {
	t, err := n.terms(&o.Common)
	if err != nil {
		return nil, err
	}
	if err := n.checkCallTerms(o.Function, &t); err != nil {
		return nil, err
	}
	t.Name = o.Function
	if !o.Plain() {
		if err := n.checkCapable(&t); err != nil {
			return nil, err
		}
	}
	return n.work.table.Calls(ctx, t)
}

// Call calls a function once and returns what it returned. An error of the function's is a
// *TaskError. args must not be changed before the function has returned.
func (n *Node) Call(ctx context.Context, function string, args []byte) ([]byte, error) {
	c, err := n.Calls(ctx, CallOptions{Function: function})
	if err != nil {
		return nil, err
	}
	return c.Call(ctx, args)
}

// Jobs returns the jobs that were submitted to this node, the oldest first. Ended ones are
// forgotten when there are many.
func (n *Node) Jobs() []*Job {
	if !n.isReady() {
		return nil
	}
	return n.work.table.Jobs()
}

// CheckPlaces returns what is wrong with labels that a job prefers, or with the key that it spreads its tasks over; nil if nothing is.
//
// Deprecated: submitting the job returns the same.
func CheckPlaces(prefer []string, spread string) error {
	_, err := fit.Terms(&control.Demands{Prefer: prefer, Spread: spread})
	return err
}
