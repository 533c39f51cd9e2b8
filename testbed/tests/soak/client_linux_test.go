//go:build system

package soak

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A client runs filch's command line as a user does.
type client struct {
	space            string // the network namespace
	socket           string // empty on a machine without a node
	userDir, tempDir string
	dir              string // the working directory
}

// A result describes how a client's command ended.
type result struct {
	verb           string
	exit           int // as a shell reports it, or -1 if the command did not start
	stdout, stderr string
}

func (r result) String() string {
	return fmt.Sprintf("filch %s exited with %d, printed %q, and said: %s", r.verb, r.exit, r.stdout, task.Clip(r.stderr, 100_000))
}

// err returns an error unless the command has succeeded.
func (r result) err() error {
	if r.exit != 0 {
		return errors.New(r.String())
	}
	return nil
}

// run runs filch. If ctx ends first, filch is aborted, so that it prints its goroutines.
func (c client) run(ctx context.Context, args ...string) result {
	return c.interrupt(ctx, syscall.SIGKILL, endless, args...)
}

// interrupt is like run, but sends filch a signal after a delay.
func (c client) interrupt(ctx context.Context, signal syscall.Signal, delay time.Duration, args ...string) result {
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + c.space, filchPath}, args...)...)
	cmd.Dir, cmd.Env = c.dir, c.environment()
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // as in an interactive shell
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGABRT) }
	cmd.WaitDelay = requestTimeout
	if err := cmd.Start(); err != nil {
		return result{verb: args[0], exit: -1, stderr: err.Error()}
	}
	timer := time.AfterFunc(delay, func() { cmd.Process.Signal(signal) })
	defer timer.Stop()
	cmd.Wait()
	exit := cmd.ProcessState.ExitCode()
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		exit = 128 + int(status.Signal())
	}
	return result{args[0], exit, stdout.String(), stderr.String()}
}

func (c client) environment() []string {
	env := []string{"PATH=/usr/bin:/bin", "SHELL=/bin/sh", "HOME=" + c.userDir, "TMPDIR=" + c.tempDir, "FILCH_PYTHON=" + python}
	if c.socket == "" {
		return append(env, "FILCH_DATA_DIR=/run/soak/no-node", "FILCH_NO_MDNS=true")
	}
	return append(env, "FILCH_SOCKET="+c.socket)
}
