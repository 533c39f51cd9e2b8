//go:build system

package soak

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
)

const python = "/usr/bin/python3"

//go:embed testdata/calls.py
var pythonScript []byte

// runPython runs the job's tasks as calls of a Python function.
func (j *job) runPython(ctx context.Context) error {
	script := j.path("py")
	if err := os.WriteFile(script, pythonScript, 0o644); err != nil {
		return err
	}
	args := []string{"python", script, j.name, strconv.Itoa(j.tasks), strconv.Itoa(j.failing), fmt.Sprint(j.taskTime.Seconds())}
	return j.runAttached(ctx, append(args, j.placement.flags...))
}

// runCalls runs the job's tasks as calls of a Go function. Small jobs make separate calls, and large ones a batch.
func (j *job) runCalls(ctx context.Context, t *testing.T) error {
	request := nodes.Request{
		OneByOne:    j.tasks <= 8 && j.fate == completes, // only a batch can be cancelled
		Takes:       slices.Repeat([]time.Duration{j.taskTime}, j.tasks),
		Payload:     j.inputBytes / j.tasks,
		Result:      j.inputBytes / j.tasks,
		Failing:     []int{j.failing},
		CancelAfter: j.fateDelay,
	}
	select {
	case reply, ok := <-j.node.Ask(t, request):
		if !ok {
			return errors.New("the calling program has exited")
		}
		return j.checkReply(reply)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (j *job) checkReply(reply nodes.Reply) error {
	complete := reply.Error == "" && len(reply.Ends) == j.tasks
	if j.fate == completes && !complete {
		return fmt.Errorf("%d calls have returned, and the error is %q", len(reply.Ends), reply.Error)
	}
	returned := make(map[int]bool)
	for _, end := range reply.Ends {
		if returned[end.Index] {
			return fmt.Errorf("call %d has returned twice", end.Index)
		}
		returned[end.Index] = true
		if !j.expects(end) {
			return fmt.Errorf("a call has the wrong result %+v", end)
		}
	}
	return nil
}

func (j *job) expects(end nodes.End) bool {
	switch {
	case j.fate != completes && end.Error != "":
		return true
	case end.Index == j.failing:
		return strings.Contains(end.Error, nodes.Failure)
	default:
		return end.Error == "" && end.Value.Sum == nodes.Sum(end.Index)
	}
}
