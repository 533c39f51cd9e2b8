// Package single runs one command as if it had been started without filch. It is what filch exec does once its flags are
// read, and imports little: firstinit calls it before the packages that only a node needs are initialised.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package single

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
)

// Command returns the command of these words, with the standard streams of filch.
func Command(words []string) proc.Command {
	return proc.Command{
		Argv: words, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Foreground: true,
		Task: 1, Job: "exec", Attempt: task.Attempt{N: 1},
	}
}

// IsPlain reports whether the arguments of filch exec are a program and its arguments for sure: no flag comes first, and a
// single word means nothing to a shell.
func IsPlain(args []string) bool {
	if len(args) == 0 || args[0] == "" || args[0][0] == '-' {
		return false
	}
	c, err := proc.Parse(args[0])
	return len(args) > 1 || err == nil && len(c.Argv) == 1 && c.Argv[0] == args[0]
}

// Run runs c, passes the signals of filch on to it, and ends what it left behind. It returns the exit code of filch, and what there is
// to say.
func Run(c proc.Command) (int, error) {
	signals, end := catchSignals()
	defer end()
	c.Signals = signals
	runner, err := proc.New(proc.Config{})
	if err != nil {
		return proc.ExitFilchFailed, err
	}
	code, err := codeOf(runner.Run(context.Background(), c))
	return code, errors.Join(err, runner.Close())
}

// Report prints what Run had to say.
func Report(err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "filch: %s\n", strings.TrimPrefix(err.Error(), "filch: ")) // package proc's errors are whole lines
	}
}

// catchSignals returns those signals that are for the command. It comes before the start: none may
// get lost in between.
func catchSignals() (forIt <-chan os.Signal, end func()) {
	caught, passed := make(chan os.Signal, 16), make(chan os.Signal)
	for _, s := range passedOn {
		if !signal.Ignored(s) { // what we were started to ignore the command ignores, too
			signal.Notify(caught, s)
		}
	}
	go forCommand(caught, passed) // until we end
	return passed, func() { signal.Stop(caught) }
}

// codeOf returns the exit code for what the command ended in, and what there is to say about that.
func codeOf(res proc.Result) (int, error) {
	var ran *proc.ExitError
	var late *proc.TimeoutError
	switch {
	case errors.As(res.Err, &late):
		return proc.ExitTimeout, fmt.Errorf("exec: timed out after %v", late.After.Round(time.Millisecond))
	case res.Signal != 0:
		return 128 + res.Signal, nil
	case res.Err == nil || errors.As(res.Err, &ran) && !errors.As(res.Err, new(*proc.Failure)):
		return res.Exit, nil
	}
	return res.Exit, errors.New("exec: " + strings.TrimPrefix(res.Err.Error(), "filch: "))
}
