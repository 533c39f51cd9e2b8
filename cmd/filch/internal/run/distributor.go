package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A spread is what a run needs to have peers run commands, too: on what terms they may, what all commands have in common, and
// the proof that a peer has the run's directory. The node of this machine deals with the peers (client.go).
type spread struct {
	run     *execution
	cluster *localCluster
	terms   core.Terms
	header  []byte
	proof   *steal.Proof
	carried *carried // the files of this folder, for peers; nil: they stay

	here     bool                   // this machine may run commands of this run
	unfit    atomic.Pointer[string] // why no node can take a command; nil: one can
	extra    int                    // cores that --jobs has beyond those of the node
	outcomes outcomes
	parts    sync.WaitGroup // writes them
	watching sync.WaitGroup
	names    names

	conflictNotice sync.Once // for noteConflict
}

// newSpread prepares a run over the cluster of the local node, or over one that the run joins by a node of its own. It is
// nil when there is neither, or the command line needs this machine.
func newSpread(ctx context.Context, x *execution, runner *proc.Runner) (*spread, error) {
	o := &x.options.job
	if o.demands.Local {
		return nil, nil
	}
	home, away := x.plan.homebound(x.inputs.template), o.spreads(x.options.given) || o.anywhere || o.joins()
	if home != "" && away {
		return nil, fmt.Errorf("%s works only for commands on this machine: omit it, or omit the flags that send commands to other nodes", home)
	}
	s := &spread{run: x}
	var err error
	s.cluster, err = s.enter(ctx, home)
	if errors.Is(err, errNodeSilent) && !away {
		if !x.options.quiet {
			fmt.Fprintf(x.streams.err, "filch: commands run on this machine only, and may compete for cores with the node's own tasks: %v\n", err)
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if s.cluster != nil && s.cluster.node.Has == nil && x.plan.asks.Every > 0 {
		return nil, errors.New("this machine's node runs an earlier release, which does not support --rate: restart the node with this release, or omit --rate")
	}
	if s.cluster != nil && s.cluster.node.Has == nil && !x.plan.needs.Whole() {
		return nil, errors.New("this machine's node runs an earlier release, which supports only whole cores and memory as resources: restart the node with this release, or omit --need")
	}
	if s.cluster != nil {
		if err := s.checkCounted(); err != nil {
			return nil, err
		}
	}
	switch {
	case s.cluster == nil && away && s.run.strangers != nil:
		return nil, s.run.strangers
	case s.cluster == nil && away:
		return nil, errNoNode
	case s.cluster == nil:
		return nil, nil
	case home != "":
		if othersExecute(s.cluster.members) && !x.options.quiet {
			fmt.Fprintf(x.streams.err, "filch: because of %s, commands run on this machine only\n", home)
		}
		if most := s.cluster.node.MemoryBytes; most == 0 || x.plan.needs.Memory <= most { // else no command could start there
			x.node = s.cluster.client
		}
		return nil, nil
	}
	if !o.anywhere && s.cluster.node.Cluster != "" && othersExecute(s.cluster.members) {
		notices := io.Writer(x.streams.err)
		if x.options.quiet {
			notices = io.Discard
		}
		o.files.byDefault(s.directory(), notices)
	}
	if s.terms, err = s.makeTerms(); err == nil {
		err = s.makeHeader(runner)
	}
	if err == nil {
		s.extra = s.beyond()
		err = s.takers()
	}
	if err != nil {
		s.close()
		return nil, err
	}
	s.avoidConflicts()
	x.node = s.cluster.client
	s.names.init(s.cluster)
	s.outcomes.init()
	return s, nil
}

// enter finds the cluster that the run spreads over: that of this machine's node, else the one that the run is
// told to join; nil is none. home is what needs this machine, if anything does.
func (s *spread) enter(ctx context.Context, home string) (*localCluster, error) {
	o := &s.run.options.job
	environment := node.EnvironmentSettings(os.LookupEnv)
	var invited invitation
	if home == "" && o.node.SocketPath() == "" {
		var err error
		if invited, err = o.invitation(&environment); err != nil {
			return nil, err
		}
	}
	cluster, absent, err := o.findCluster(ctx)
	if err != nil {
		return nil, err
	}
	if absent != nil && len(absent.Others) > 0 && home == "" {
		s.run.strangers = absent
	}
	if cluster != nil {
		if err := invited.beside(cluster.node); err != nil {
			return nil, err
		}
	}
	if !s.run.options.quiet {
		invited.announce(s.run.streams.err, cluster)
	}
	if cluster != nil || len(invited.strings) == 0 {
		return cluster, nil
	}
	own, err := invited.joinAs(ctx, s.run.capacity(s.run.jobs).Cores.Ceil(), &environment)
	if err != nil {
		return nil, err
	}
	if cluster, err = newLocalCluster(ctx, own); err != nil {
		own.close()
		return nil, err
	}
	cluster.own = own
	return cluster, nil
}

// othersExecute reports whether any other node runs commands for its peers.
func othersExecute(members []control.Member) bool {
	return slices.ContainsFunc(members, func(m control.Member) bool {
		return !m.Self && m.State != control.StateLeft && (slices.Contains(m.Kinds, node.KindExec) || render.OnlyWebAssembly(m.Kinds))
	})
}

// beyond is how many commands --jobs allows at a time that the node has no cores for: users ask for
// more than there are for commands that mostly wait.
func (s *spread) beyond() int {
	w := &s.terms.Where
	self := core.PeerID(s.cluster.node.ID)
	if !s.run.plan.setsJobs || s.elsewhere(self) || w.MaxRunning > 0 {
		return 0
	}
	return max(0, s.run.capacity(s.run.jobs).Cores.Ceil()-s.cluster.node.Workers)
}

// elsewhere tells whether commands are to run on others than this machine.
func (s *spread) elsewhere(self core.PeerID) bool {
	w := &s.terms.Where
	return len(w.On) > 0 && !slices.Contains(w.On, self) || slices.Contains(w.Avoid, self)
}

// makeTerms says on what terms commands may be had.
func (s *spread) makeTerms() (core.Terms, error) {
	o := &s.run.options.job
	t, err := o.among(s.cluster.node, s.cluster.members)
	if err != nil {
		return t, err
	}
	t.Name, t.Kind, t.Needs, t.Yield = "exec "+s.run.shownProgram(), task.KindProc, s.run.plan.needs, s.run.yields()
	t.Keep, t.Retries, t.CrashLimit = o.cutOff == cutOffKeep, uint8(s.run.options.job.retries-1), uint8(o.crashLimit)
	t.Carries = o.files.carries()
	if !o.anywhere {
		s.requireProgram(&t)
	}
	if o.anywhere || o.files.carries() || t.Where.Local {
		return t, nil
	}
	if s.cluster.node.Cluster == "" { // a node on its own has no peers that need a proof
		t.Where.Local = true
		return t, nil
	}
	if s.proof, err = steal.NewProof(s.directory()); err != nil {
		t.Where.Local = true
		if !s.run.options.quiet {
			fmt.Fprintf(s.run.streams.err, "filch: commands run on this machine only, because filch cannot check whether other nodes share this directory: %v (use --carry to send them the files)\n", err)
		}
		return t, nil
	}
	t.Where.Dir = &s.proof.Dir
	return t, nil
}

// requireProgram has commands go to nodes that can execute their program.
func (s *spread) requireProgram(t *core.Terms) {
	runs, why := fit.Program(s.directory(), strings.Join(s.run.words, " ")), ""
	switch isWasm := slices.Contains(runs, task.WebAssembly); {
	case isWasm && (s.run.inputs.template.Program() == "" || strings.Contains(s.run.inputs.template.Program(), "=")): // a shell assigns variables
		why = "a shell cannot start a WebAssembly program directly: put \"filch exec\" before the program in the command"
	case isWasm && !s.cluster.node.WebAssembly:
		t.Where.Local = true
		why = "commands run on this machine only: its node runs an earlier release, which does not support WebAssembly: restart the node with this release"
	case t.Carries && fit.WebAssemblyOutside(s.directory(), strings.Join(s.run.words, " ")):
		why = "the WebAssembly program is outside this directory, so it is treated like a native program of this machine: to run it on all nodes, start filch in a directory that contains it"
	case isWasm || t.Carries:
		t.Where.Require = append(t.Where.Require, runs...)
	}
	if why != "" && !s.run.options.quiet {
		fmt.Fprintf(s.run.streams.err, "filch: %s\n", why)
	}
}

// program is what estimates are kept by: the first word of the command, even if a shell runs it.
func (x *execution) program() string {
	name := "sh"
	if p := x.inputs.template.Program(); p != "" {
		name = p
	} else if words := strings.Fields(strings.Join(x.words, " ")); len(words) > 0 {
		name = words[0]
	}
	return task.Clip(filepath.Base(name), maxProgram)
}

// shownProgram is what nodes know the program by.
func (x *execution) shownProgram() string {
	if x.options.job.private {
		return control.Private
	}
	return x.program()
}

// maxProgram is the length of a program's name in bytes, well below what nodes take for the name of a job.
const maxProgram = 128

// directory is where commands run.
func (s *spread) directory() string {
	dir, err := filepath.Abs(s.run.plan.dir)
	if err != nil {
		return s.run.plan.dir
	}
	return dir
}

// makeHeader encodes what all commands have in common.
func (s *spread) makeHeader(runner *proc.Runner) (err error) {
	h := &command.Header{
		Umask: ownUmask(), Cores: s.run.plan.needs.Cores.Ceil(), Memory: s.run.plan.needs.MostMemory(),
		Job: s.run.options.jobName, Nice: ownNice(), By: command.Submitter(), Grow: s.run.plan.grow,
	}
	declared, missing := s.run.options.job.declared()
	if len(missing) > 0 && !s.run.options.quiet {
		fmt.Fprintf(s.run.streams.err, "filch: --env %s: there is no such variable in the environment\n", strings.Join(missing, ", "))
	}
	switch {
	case s.run.options.job.files.carries():
		if s.carried, err = newCarried(s.directory(), s.run.options.job.files.travel(s.run.options.literal)); err != nil {
			return fmt.Errorf("--carry: %w", err)
		}
		s.carried.folder.WhenInUse(func(c *carry.ConflictError) { s.noteConflict(c.Error(), 0) })
		s.carried.folder.Give(s.carried.ctx, s.run.options.stdin)
		if render.IsTerminal(s.run.streams.err) {
			p := deliveries{notify: func(line string) { s.run.notice("%s", line) }}
			s.carried.folder.WhenSent(func(node string, bytes int, from time.Time) { p.sent(node, bytes, from, time.Now()) })
		}
		var env []string
		if !slices.Contains(s.terms.Where.Require, task.WebAssembly) { // such a program needs nothing of this machine but its files
			env, err = s.carried.see(cmp.Or(s.run.options.job.files.caller, os.Getpid()), s.run.words, s.run.options.job.files.show, append(os.Environ(), declared...))
		}
		if err != nil {
			return fmt.Errorf("--carry: %w", err)
		}
		h.Dir, h.Env, h.Carry = command.NoDir, append(command.Travelling(os.Environ()), declared...), &command.Carry{
			Folder: s.carried.name, Key: s.carried.key, Root: s.carried.folder.Root(), Dir: s.carried.folder.Dir(),
			Env: env, Input: s.run.options.stdin != nil, Short: s.run.options.stdin.IsShort(), Checks: true,
		}
		if s.run.shown != nil {
			s.carried.folder.Show(s.run.shown.show)
			h.Carry.Shows, h.Carry.Joined = s.run.shown.from, s.run.shown.joined
		}
	case s.run.options.job.anywhere:
		h.Anywhere, h.Env = true, declared
	default:
		h.Dir = s.directory()
		for _, kv := range os.Environ() {
			if name, _, _ := strings.Cut(kv, "="); name != "" && name != "PWD" {
				h.Env = append(h.Env, kv)
			}
		}
		h.Env = append(h.Env, "PWD="+h.Dir)
	}
	if h.Anywhere {
		s.run.runCommand = func(ctx context.Context, c proc.Command) proc.Result { return h.Run(ctx, runner, c) }
	}
	s.header, err = h.Append(nil)
	return err
}

// close removes the proof, and leaves a cluster that the run joined. A nil *spread is none.
func (s *spread) close() {
	if s == nil {
		return
	}
	s.proof.Remove()
	s.carried.close()
	s.cluster.own.close()
}

// needsPeers reports whether commands may not run in this process alone.
func (s *spread) needsPeers() bool {
	return s != nil && (!s.here || len(s.terms.Where.On) > 0 || s.elsewhere(core.PeerID(s.cluster.node.ID)))
}

// follow writes what peers have run, and prints what keeps them from it. The caller calls end when every row has its outcome.
func (s *spread) follow(c *client) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	s.parts.Go(func() { s.settleAll(c) })
	s.acceptInterrupted(c)
	s.carried.serve(s.cluster.client)
	s.watching.Go(func() { s.watchTakers(ctx, c) })
	return func() {
		cancel()
		s.watching.Wait()
		s.settled()
		if s.here {
			for _, line := range s.carried.stayed() {
				s.run.notice("%s", line)
			}
		}
	}
}

// settled writes the outcomes that have come, and no more. A nil *spread has none.
func (s *spread) settled() {
	if s != nil {
		s.outcomes.close()
		s.parts.Wait()
	}
}

// failUnmade commits a row that an expression leaves out, and one that cannot be made a command, so that no peer has to hear why.
func (x *execution) failUnmade(row parallel.Row) (failed bool, err error) {
	f := finished{row: row, attempts: 1, skipped: x.inputs.template.Skips(row)}
	if x.spread == nil && !f.skipped {
		return false, nil // it fails when it is to start
	}
	f.line = x.inputs.template.Line(row)
	if _, why := x.command(row, f.line); f.skipped {
		f.result = unmade(nil)
	} else if why != nil {
		f.result = unmade(why)
	} else {
		return false, nil
	}
	x.status.started()
	x.status.ended(true, true)
	return true, x.commit(f)
}
