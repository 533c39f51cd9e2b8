package run

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/firstinit"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/node/control"
)

// semaphoreOptions are the flags of run that have one command wait for its turn among others of the same name.
//
// A semaphore is a directory with a file for each slot that is taken. The filch that runs the command keeps this file open and locked, so a slot is free as soon as
// that process has ended, whatever ended it. A command in the background has a filch of its own, which inherits the open file.
type semaphoreOptions struct {
	enabled    bool
	semName    string
	semTimeout string
	foreground bool
	background bool
	waitForAll bool

	inheritedShell []string // of a command in the background: the shell that its caller has chosen
}

func (o *semaphoreOptions) register(f *pflag.FlagSet) {
	f.BoolVar(&o.enabled, "semaphore", false,
		"wait for a free slot in a counting semaphore, start one command in the background and return, like GNU "+
			"sem; --jobs sets the number of slots (default 1)")
	f.StringVar(&o.semName, "semaphore-name", "",
		"use the semaphore called `NAME`; implies --semaphore (default: one semaphore per login session)")
	f.StringVar(&o.semTimeout, "semaphore-timeout", "",
		"wait at most `TIME` for the semaphore and then run the command anyway; if TIME is negative, such as -10, "+
			"wait that long and then exit without running the command; implies --semaphore")
	f.BoolVar(&o.foreground, "fg", false,
		"with --semaphore, wait for the command to finish and exit with its exit code")
	f.BoolVar(&o.background, "bg", false, "")
	f.BoolVar(&o.waitForAll, "wait", false,
		"with --semaphore, start no command, but wait until all commands that hold the semaphore have finished")
	f.Lookup("bg").Hidden = true
}

// usesSemaphore reports whether the command line is one of a semaphore.
func (o *runOptions) usesSemaphore() bool {
	return o.semaphore.enabled || o.semaphore.foreground || o.semaphore.background || o.isSet("semaphore-name") || o.isSet("semaphore-timeout") || o.semaphore.waitForAll && !o.activeDialect().gnuQuirks
}

// inheritedSlotFD is the open file of the slot in a process that has firstinit.HeldSlot in its environment.
const inheritedSlotFD = 3

// runWithSemaphore runs the command when there is a slot for it.
func (o *runOptions) runWithSemaphore(ctx context.Context, plan *runPlan, command []string, sources []parallel.Source, std streams) error {
	if !o.activeDialect().gnuQuirks && len(sources) > 0 {
		return errors.New("--semaphore runs a single command and takes no inputs: remove the ::: arguments, or run all commands with one \"filch run -j N\"")
	}
	s, err := o.openSemaphore()
	if err != nil {
		return fmt.Errorf("--semaphore: %w", err)
	}
	if shellLines, ok := os.LookupEnv(firstinit.HeldSlot); ok {
		os.Unsetenv(firstinit.HeldSlot)
		held := &semaphoreSlot{s, inheritedFile(inheritedSlotFD)}
		defer held.release()
		plan.options.semaphore.inheritedShell = strings.Split(shellLines, "\n")
		return plan.runInSlot(ctx, command, std)
	}
	if o.semaphore.waitForAll {
		return s.waitForAll(ctx)
	}
	if len(command) == 0 {
		if o.activeDialect().gnuQuirks {
			return nil
		}
		return errors.New("--semaphore requires a command")
	}
	if o.dryRun || o.host.shellQuote > 0 {
		return plan.runInSlot(ctx, command, std)
	}
	held, err := o.acquireSlot(ctx, s, std)
	if err != nil {
		return err
	}
	defer held.release()
	if o.semaphore.foreground {
		return plan.runInSlot(ctx, command, std)
	}
	return held.runInBackground(plan, std)
}

// openSemaphore returns the semaphore of the flags.
func (o *runOptions) openSemaphore() (*semaphore, error) {
	home := parallelHome()
	if !filepath.IsAbs(home) {
		return nil, fmt.Errorf("cannot store semaphores in %s, which is not an absolute path: set HOME or PARALLEL_HOME", home)
	}
	name := "id-" + url.PathEscape(o.semaphore.semName)
	if !o.isSet("semaphore-name") {
		name = "session-" + strconv.Itoa(loginSession())
	}
	if len(name) > maxSemaphoreName {
		return nil, fmt.Errorf("the semaphore name is too long (%d characters)", len(o.semaphore.semName))
	}
	return &semaphore{dir: filepath.Join(home, "semaphores", "filch-"+name)}, nil
}

// maxSemaphoreName keeps the name of a directory below 255 bytes.
const maxSemaphoreName = 240

// acquireSlot waits for a slot, as long as --semaphore-timeout says.
func (o *runOptions) acquireSlot(ctx context.Context, s *semaphore, std streams) (*semaphoreSlot, error) {
	jobs := 1
	if o.setsJobs() {
		var err error
		if jobs, err = o.concurrency(cli.UsableCPUs(), std.err); err != nil {
			return nil, err
		}
	}
	text, gives := strings.CutPrefix(o.semaphore.semTimeout, "-")
	patience := time.Duration(0)
	if text != "" {
		var err error
		if patience, err = parallel.ParseDuration(text); err != nil {
			return nil, fmt.Errorf("--semaphore-timeout: %w", err)
		}
	}
	waiting := ctx
	if patience > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	held, err := s.acquire(waiting, jobs)
	switch {
	case !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil:
		return held, err
	case gives:
		fmt.Fprintf(std.err, "%s: no semaphore slot became free within %v: not running the command\n", o.activeDialect().programName, patience)
		return nil, cli.ExitCode(1)
	}
	fmt.Fprintf(std.err, "%s: no semaphore slot became free within %v: running the command anyway\n", o.activeDialect().programName, patience)
	return s.acquire(ctx, unlimitedSlots)
}

// runInSlot runs the command here, and returns its exit code.
func (p *runPlan) runInSlot(ctx context.Context, command []string, std streams) error {
	p.options.job.demands.Local, p.options.input.pack.maxArgs, p.options.jobs = true, 0, "1"
	p.options.pipe.enabled = false // the command has our standard input in any case
	p.options.terminal.openTTY = p.options.terminal.openTTY || render.IsTerminal(std.in)
	if !p.options.isSet("halt") {
		p.halt = parallel.HaltRule{Now: true, Why: parallel.OnFail, Count: 1}
	}
	if p.options.activeDialect().gnuQuirks && !p.options.input.quote && !strings.Contains(strings.Join(command, " "), "{") {
		command = append(command, "") // as -v and --joblog of GNU parallel show it
	}
	return p.start(ctx, command, []parallel.Source{{Values: []string{""}}}, std)
}

// Choose returns the shell of the commands.
func (p *runPlan) chooseShell() (*shell.Shell, error) {
	if p.options.semaphore.inheritedShell == nil {
		return shell.Choose(p.dir)
	}
	sh := shell.New(p.options.semaphore.inheritedShell, os.Getenv)
	sh.Dir = p.dir
	return sh, nil
}

// A semaphore is a directory that has a locked file for each slot that is taken.
type semaphore struct{ dir string }

// A slot is the right to run a command. Its file is locked as long as the process that runs the command has it open.
type semaphoreSlot struct {
	semaphore *semaphore
	file      *os.File
}

// unlimitedSlots takes a slot however many are taken.
const unlimitedSlots = 1 << 30

// Between two looks at a semaphore without a free slot.
const (
	minSlotPollInterval = 5 * time.Millisecond
	maxSlotPollInterval = 50 * time.Millisecond
)

// acquire waits until fewer than most slots are taken, and takes one.
func (s *semaphore) acquire(ctx context.Context, most int) (held *semaphoreSlot, err error) {
	err = again.Until(ctx, minSlotPollInterval, maxSlotPollInterval, func() (bool, error) {
		err := s.withDirLock(ctx, func(taken int, free string) (err error) {
			if taken >= most {
				return nil
			}
			f, err := os.OpenFile(free, os.O_RDWR|os.O_CREATE, 0o600)
			if err == nil {
				err = control.TryLock(f)
			}
			held = &semaphoreSlot{s, f}
			return err
		})
		return held != nil, err
	})
	return held, err
}

// waitForAll waits until no slot is taken.
func (s *semaphore) waitForAll(ctx context.Context) error {
	return again.Until(ctx, minSlotPollInterval, maxSlotPollInterval, func() (done bool, err error) {
		err = s.withDirLock(ctx, func(taken int, _ string) error {
			done = taken == 0
			return nil
		})
		return done, err
	})
}

// withDirLock calls f while no other process looks at the semaphore, with the number of slots that are taken and the name of one that is not. It removes the files that no process
// holds, and the directory if none is left.
func (s *semaphore) withDirLock(ctx context.Context, f func(taken int, free string) error) error {
	gate, err := s.lockDir(ctx)
	if err != nil {
		return err
	}
	defer gate.Close()
	defer control.Unlock(gate)
	files, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	taken := make(map[string]bool)
	for _, file := range files {
		if path := filepath.Join(s.dir, file.Name()); file.Name() != dirLockName && !s.removeIfUnlocked(path) {
			taken[path] = true
		}
	}
	free := ""
	for n := 1; free == "" || taken[free]; n++ {
		free = filepath.Join(s.dir, strconv.Itoa(n))
	}
	if err := f(len(taken), free); err != nil {
		return err
	}
	if files, err := os.ReadDir(s.dir); err == nil && len(files) == 1 {
		os.Remove(gate.Name())
		os.Remove(s.dir)
	}
	return nil
}

// dirLockName is the file in a semaphore's directory that is locked while a process looks at the others.
const dirLockName = "gate"

// lockDir locks the gate. The directory may vanish until that is done.
func (s *semaphore) lockDir(ctx context.Context) (gate *os.File, err error) {
	err = again.Until(ctx, minSlotPollInterval, maxSlotPollInterval, func() (bool, error) {
		if err := os.MkdirAll(s.dir, 0o700); err != nil {
			return false, err
		}
		f, err := os.OpenFile(filepath.Join(s.dir, dirLockName), os.O_RDWR|os.O_CREATE, 0o600)
		if errors.Is(err, os.ErrNotExist) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		if err = control.TryLock(f); err == nil {
			own, _ := f.Stat()
			if there, e := os.Stat(f.Name()); e == nil && os.SameFile(own, there) {
				gate = f
				return true, nil
			}
		}
		f.Close()
		if errors.Is(err, control.ErrLocked) {
			err = nil
		}
		return false, err
	})
	return gate, err
}

// removeIfUnlocked removes the file of a slot unless a process holds it. The caller has the gate.
func (s *semaphore) removeIfUnlocked(path string) (free bool) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	defer f.Close()
	if control.TryLock(f) != nil {
		return false
	}
	return os.Remove(path) == nil
}

// release gives the slot back.
func (s *semaphoreSlot) release() {
	_ = control.Unlock(s.file) // a process that is being forked has the file open, too
	s.file.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.semaphore.withDirLock(ctx, func(int, string) error { return nil }) // removes what is not needed; the next command does, if this fails
}

// runInBackground starts this command line again in the background, with the slot, which it keeps.
func (s *semaphoreSlot) runInBackground(plan *runPlan, std streams) error {
	sh, err := shell.Choose(plan.dir)
	if err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	shellArgv := sh.Argv
	if shellArgv == nil {
		shellArgv = []string{"sh"}
	}
	c := exec.Command(program, os.Args[1:]...)
	c.Args[0] = os.Args[0]
	c.Env = append(os.Environ(), firstinit.HeldSlot+"="+strings.Join(shellArgv, "\n"))
	if plan.shellDefinitions != "" {
		c.Env = append(c.Env, definitionsVariable+"="+plan.shellDefinitions)
	}
	c.Stdout, c.Stderr = std.out, std.err
	if !render.IsTerminal(std.in) { // from which a command in the background cannot read
		c.Stdin = std.in
	}
	c.ExtraFiles = []*os.File{s.file}
	if err := c.Start(); err != nil {
		return fmt.Errorf("--semaphore: cannot start the command in the background: %w; use --fg to run it in the foreground", err)
	}
	s.file.Close() // the lock is the other process's now
	return nil
}

// A stdinFeed feed has the command read our standard input.
type stdinFeed struct {
	parallel.Feed
	stdin stdinOpener
}

func (f *stdinFeed) Next() (parallel.Row, error) {
	row, err := f.Feed.Next()
	row.Stdin = f.stdin
	return row, err
}

// stdinOpener is our standard input as that of a command.
type stdinOpener struct{ open func() (*os.File, error) }

func (i stdinOpener) Open() (*os.File, error) { return i.open() }

func (i stdinOpener) Close() error { return nil }

func (i stdinOpener) Len() int64 { return 0 }
