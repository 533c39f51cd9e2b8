package run

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/command/proc"
)

// An attendantEnvironment makes the environment of an attendant's process that of its clients. All code can thus read variables
// as it does in any other run, provided that it does not keep their values beyond that run.
type attendantEnvironment struct {
	mu         sync.Mutex
	variables  []string     // the environment of the current or the latest client
	runner     *proc.Runner // it was created with these variables; nil before the first client and after an error
	numClients int
}

var errOtherEnvironment = errors.New("the attendant is running commands with another environment")

// acquire adopts a client's environment, and returns the runner for its command. The caller calls release.
func (e *attendantEnvironment) acquire(variables []string) (*proc.Runner, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.runner == nil || !slices.EqualFunc(e.variables, variables, isSameVariable) {
		if e.numClients > 0 {
			return nil, errOtherEnvironment
		}
		if err := e.adopt(variables); err != nil {
			return nil, err
		}
	}
	e.numClients++
	return e.runner, nil
}

// isSameVariable compares two entries of environments. It ignores the value of "_", which a shell sets to the path of each
// program that it starts.
func isSameVariable(a, b string) bool {
	return a == b || strings.HasPrefix(a, "_=") && strings.HasPrefix(b, "_=")
}

// adopt replaces the environment of this process, and the runner. The caller holds mu.
func (e *attendantEnvironment) adopt(variables []string) (err error) {
	e.closeRunner()
	os.Clearenv()
	for _, kv := range variables {
		name, value, _ := strings.Cut(kv, "=")
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	if e.runner, err = proc.New(proc.Config{}); err != nil {
		return err
	}
	e.runner.WarmUp()
	e.variables = variables
	return nil
}

func (e *attendantEnvironment) release() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.numClients--
}

// closeRunner closes the runner, which no client may be using.
func (e *attendantEnvironment) closeRunner() {
	if e.runner != nil {
		_ = e.runner.Close() // its commands have ended, and their clients have their results
		e.runner = nil
	}
}
