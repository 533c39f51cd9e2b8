package run

import (
	"cmp"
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
	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/base/filelock"
)

// semaphoreOptions are the flags of "filch run" that make a single command wait for a slot in a named counting
// semaphore.
//
// A semaphore is a directory with one file for each occupied slot. The filch process that runs the command keeps this
// file open and locked, so the slot is free as soon as that process exits, for whatever reason. A background command
// gets its own filch process, which inherits the open file.
type semaphoreOptions struct {
	enabled    bool
	semName    string
	semTimeout string
	foreground bool
	background bool
	waitForAll bool

	inheritedShell []string // in a background process, the shell that the parent process chose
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

// usesSemaphore reports whether the flags select semaphore mode.
func (o *runOptions) usesSemaphore() bool {
	return o.semaphore.enabled || o.semaphore.foreground || o.semaphore.background || o.isSet("semaphore-name") || o.isSet("semaphore-timeout") || o.semaphore.waitForAll && !o.activeDialect().GNUQuirks
}

// inheritedSlotFD is the file descriptor of the slot file in a background process, which recognises its role by
// firstinit.HeldSlot in its environment.
const inheritedSlotFD = 3

// runWithSemaphore waits for a free slot and then runs the command, in the background unless --fg is set. With --wait,
// it only waits until all slots are free.
func (o *runOptions) runWithSemaphore(ctx context.Context, plan *runPlan, command []string, sources []parallel.Source, std streams) error {
	if !o.activeDialect().GNUQuirks && len(sources) > 0 {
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
		if o.activeDialect().GNUQuirks {
			return nil
		}
		return errors.New("--semaphore requires a command")
	}
	if o.dryRun || o.gnuCompat.shellQuote > 0 {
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

// openSemaphore returns the semaphore that --semaphore-name selects, or by default that of the login session.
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

// maxSemaphoreName limits the length of a semaphore's escaped name, so that its directory name stays below 255 bytes.
const maxSemaphoreName = 240

// acquireSlot waits for a free slot. When --semaphore-timeout expires, it takes an extra slot or, if the timeout is
// negative, gives up.
func (o *runOptions) acquireSlot(ctx context.Context, s *semaphore, std streams) (*semaphoreSlot, error) {
	jobs := 1
	if o.hasExplicitJobLimit() {
		var err error
		if jobs, err = o.concurrency(cli.UsableCPUs(), std.err); err != nil {
			return nil, err
		}
	}
	text, givesUp := strings.CutPrefix(o.semaphore.semTimeout, "-")
	timeout := time.Duration(0)
	if text != "" {
		var err error
		if timeout, err = parallel.ParseDuration(text); err != nil {
			return nil, fmt.Errorf("--semaphore-timeout: %w", err)
		}
	}
	waiting := ctx
	if timeout > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	held, err := s.acquire(waiting, jobs)
	switch {
	case !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil:
		return held, err
	case givesUp:
		fmt.Fprintf(std.err, "%s: no semaphore slot became free within %v: not running the command\n", o.activeDialect().programName, timeout)
		return nil, cli.ExitCode(1)
	}
	fmt.Fprintf(std.err, "%s: no semaphore slot became free within %v: running the command anyway\n", o.activeDialect().programName, timeout)
	return s.acquire(ctx, unlimitedSlots)
}

// runInSlot runs the command on this machine. A non-zero exit code of the command is returned as an error.
func (p *runPlan) runInSlot(ctx context.Context, command []string, std streams) error {
	p.options.job.Demands.Local, p.options.input.Pack.MaxArgs, p.options.jobs = true, 0, "1"
	p.options.pipe.enabled = false // the command reads the run's standard input anyway
	p.options.terminal.openTTY = p.options.terminal.openTTY || render.IsTerminal(std.in)
	if !p.options.isSet("halt") {
		p.halt = parallel.HaltRule{Now: true, Why: parallel.OnFail, Count: 1}
	}
	if p.options.activeDialect().GNUQuirks && !p.options.input.Quote && !strings.Contains(strings.Join(command, " "), "{") {
		command = append(command, "") // GNU parallel shows this empty word with -v and in --joblog
	}
	return p.start(ctx, command, []parallel.Source{{Values: []string{""}}}, std)
}

// chooseShell returns the shell that runs the commands.
func (p *runPlan) chooseShell() (*shell.Shell, error) {
	if p.options.semaphore.inheritedShell == nil {
		return shell.ChooseFor(cmp.Or(p.options.job.Files.CallerPID, os.Getppid()), p.dir)
	}
	sh := shell.New(p.options.semaphore.inheritedShell, os.Getenv)
	sh.Dir = p.dir
	return sh, nil
}

// A semaphore is a directory that contains one locked file for each occupied slot.
type semaphore struct{ dir string }

// A semaphoreSlot is the right to run one command. Its file stays locked as long as the process that runs the command
// has it open.
type semaphoreSlot struct {
	semaphore *semaphore
	file      *os.File
}

// unlimitedSlots is the limit to pass to acquire in order to take a slot regardless of how many are occupied.
const unlimitedSlots = 1 << 30

// A process that waits for a semaphore polls it at intervals that grow from the minimum to the maximum.
const (
	minSlotPollInterval = 5 * time.Millisecond
	maxSlotPollInterval = 50 * time.Millisecond
)

// acquire waits until fewer than limit slots are occupied, and takes one.
func (s *semaphore) acquire(ctx context.Context, limit int) (held *semaphoreSlot, err error) {
	err = again.Until(ctx, minSlotPollInterval, maxSlotPollInterval, func() (bool, error) {
		err := s.withDirLock(ctx, func(taken int, free string) (err error) {
			if taken >= limit {
				return nil
			}
			f, err := os.OpenFile(free, os.O_RDWR|os.O_CREATE, 0o600)
			if err == nil {
				err = filelock.TryLock(f)
			}
			held = &semaphoreSlot{s, f}
			return err
		})
		return held != nil, err
	})
	return held, err
}

// waitForAll waits until no slot is occupied.
func (s *semaphore) waitForAll(ctx context.Context) error {
	return again.Until(ctx, minSlotPollInterval, maxSlotPollInterval, func() (done bool, err error) {
		err = s.withDirLock(ctx, func(taken int, _ string) error {
			done = taken == 0
			return nil
		})
		return done, err
	})
}

// withDirLock locks the semaphore against other processes and calls f with the number of occupied slots and the path of
// a free slot. It removes the slot files that no process has locked, and the directory if no slot file remains.
func (s *semaphore) withDirLock(ctx context.Context, f func(taken int, free string) error) error {
	lock, err := s.lockDir(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	defer filelock.Unlock(lock)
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
		os.Remove(lock.Name())
		os.Remove(s.dir)
	}
	return nil
}

// dirLockName is the file in a semaphore's directory that a process locks while it examines the slot files.
const dirLockName = "gate"

// lockDir creates and locks the file dirLockName. It retries if another process removes the directory before the lock
// is taken.
func (s *semaphore) lockDir(ctx context.Context) (lock *os.File, err error) {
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
		if err = filelock.TryLock(f); err == nil {
			own, _ := f.Stat()
			if there, e := os.Stat(f.Name()); e == nil && os.SameFile(own, there) {
				lock = f
				return true, nil
			}
		}
		f.Close()
		if errors.Is(err, filelock.ErrLocked) {
			err = nil
		}
		return false, err
	})
	return lock, err
}

// removeIfUnlocked removes a slot file unless a process has it locked, and reports whether the slot is free. The caller
// must hold the directory lock.
func (s *semaphore) removeIfUnlocked(path string) (free bool) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	defer f.Close()
	if filelock.TryLock(f) != nil {
		return false
	}
	return os.Remove(path) == nil
}

// release frees the slot.
func (s *semaphoreSlot) release() {
	_ = filelock.Unlock(s.file) // closing is not enough, because a child that is being forked shares the file
	s.file.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// Remove the unused files. If this fails, the next user of the semaphore removes them.
	_ = s.semaphore.withDirLock(ctx, func(int, string) error { return nil })
}

// runInBackground starts filch again in the background with the same command line, and hands the slot to that process.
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
		c.Env = append(c.Env, shellDefinitionsEnvVar+"="+plan.shellDefinitions)
	}
	c.Stdout, c.Stderr = std.out, std.err
	if !render.IsTerminal(std.in) { // a background command cannot read from a terminal
		c.Stdin = std.in
	}
	c.ExtraFiles = []*os.File{s.file}
	if err := c.Start(); err != nil {
		return fmt.Errorf("--semaphore: cannot start the command in the background: %w; use --fg to run it in the foreground", err)
	}
	s.file.Close() // the lock now belongs to the child process
	return nil
}

// A stdinFeed connects the run's standard input to the command of each row.
type stdinFeed struct {
	parallel.Feed
	stdin stdinOpener
}

func (f *stdinFeed) Next() (parallel.Row, error) {
	row, err := f.Feed.Next()
	row.Stdin = f.stdin
	return row, err
}

// A stdinOpener opens the run's standard input for use by a command.
type stdinOpener struct{ open func() (*os.File, error) }

func (i stdinOpener) Open() (*os.File, error) { return i.open() }

func (i stdinOpener) Close() error { return nil }

func (i stdinOpener) Len() int64 { return 0 }
