package jobspec

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/steal/core"
)

// This file encodes the tasks of a submitted job for its home node.

// maxArrayTaskNumber is the highest task number that an array job may use.
const maxArrayTaskNumber = 1 << 53

// checkArray validates s.Array, if it is set.
func (s *Spec) checkArray() error {
	switch array := s.Array; {
	case array == nil:
	case len(s.Commands) != 1 || s.table != nil:
		return errors.New("array: an array job must have exactly one command")
	case array.First > array.Last || array.Last > maxArrayTaskNumber:
		return fmt.Errorf("array: %d to %d is not a valid range of task numbers", array.First, array.Last)
	case array.Last-array.First >= defaults.MaxJobTasks:
		return fmt.Errorf("array: %d tasks exceed the limit of %d per job: submit several jobs", array.Last-array.First+1, defaults.MaxJobTasks)
	case !strings.Contains(strings.Join(s.Commands[0].Argv, "")+s.Commands[0].Line, "\x00"):
		return errors.New("array: the command must contain a NUL byte, which filch replaces with each task's number")
	}
	return nil
}

// EncodeTasks returns the tasks of a job that Compile has accepted: either their bodies, or a series that builds them on
// demand. onceKey is the value of command.Assignment.Once. The templates of a job with a list for its tasks, such as
// Results, must have been expanded.
func (s *Spec) EncodeTasks(onceKey string) (bodies [][]byte, series *home.Series, err error) {
	switch {
	case s.Array != nil:
		series, err = s.arraySeries()
		return nil, series, err
	case s.table != nil:
		series, err = tableSeries(s.table)
		return nil, series, err
	}
	bodies = make([][]byte, len(s.Commands))
	for i, one := range s.Commands {
		body := command.Body{Argv: one.Argv, Line: one.Line, Seq: uint64(i + 1)}
		if len(s.TaskNodes) > 0 {
			body.Assignment = command.Assignment{NodeID: s.TaskNodes[i].ID, NodeName: s.TaskNodes[i].Name, Once: onceKey}
		}
		if len(s.Results) > 0 {
			body.Results = string(s.Results[i])
		}
		if len(s.Checkpoints) > 0 {
			body.Checkpoint = s.Checkpoints[i]
		}
		if bodies[i], err = body.Append(nil); err != nil {
			return nil, nil, fmt.Errorf("command %d: %w", i+1, err)
		}
	}
	return bodies, nil, nil
}

// arraySeries returns the series that repeats the job's command for each number of its array.
func (s *Spec) arraySeries() (*home.Series, error) {
	record, err := msgpack.Marshal(s.series())
	if err != nil {
		return nil, err
	}
	series := &home.Series{N: s.Len(), Record: record}
	RestoreArray(series)
	_, err = series.Make(series.N - 1) // validate the longest command
	return series, err
}

// RestoreArray sets s.Make, which builds each command of an array job, from the template stored in s.Record.
func RestoreArray(s *home.Series) {
	var template command.Series
	err := msgpack.Unmarshal(s.Record, &template)
	s.Make = func(i int) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		body := template.At(i)
		return body.Append(nil)
	}
}

// tableSeries returns a series that builds each command of a table (a template and its values) on demand. The series
// has no Record, so the journal stores the commands themselves, in the format that every release reads.
func tableSeries(table *control.CommandTable) (*home.Series, error) {
	encode := func(to []byte, i int) ([]byte, error) {
		one := table.At(i)
		body := command.Body{Argv: one.Argv, Line: one.Line, Seq: uint64(i + 1)}
		return body.Append(to)
	}
	s := &home.Series{N: table.Len()}
	var body []byte
	for i := range s.N {
		var err error
		if body, err = encode(body[:0], i); err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		s.Size += int64(len(body))
	}
	usualSize := s.Size/int64(s.N) + 8 // so that most bodies need one allocation
	s.Make = func(i int) ([]byte, error) { return encode(make([]byte, 0, usualSize), i) }
	return s, nil
}

// Reassign prepares the encoded commands of a job for each node for a new job, in which they may start again under
// onceKey. It returns that job's core.Terms.Each.
func Reassign(bodies [][]byte, onceKey string) ([]core.NodeTasks, error) {
	nodes := make([]control.TaskNode, len(bodies))
	for i := range bodies {
		b, err := command.DecodeBody(bodies[i])
		if err != nil {
			return nil, err
		}
		if b.Once != "" {
			b.Once = onceKey
		}
		if bodies[i], err = b.Append(nil); err != nil {
			return nil, err
		}
		nodes[i] = control.TaskNode{ID: b.NodeID, Name: b.NodeName}
	}
	return groupByNode(nodes), nil
}
