package submit

import (
	"github.com/filchsched/filch/cmd/filch/internal/batchscript"
	"github.com/filchsched/filch/internal/control"
)

// refuseBatchScripts returns an error if a command of s runs a script that was written for another scheduler.
func refuseBatchScripts(scripts *batchscript.Checker, s *control.Submission) error {
	count, commandAt := len(s.Commands), func(i int) control.Command { return s.Commands[i] }
	if s.Values != nil {
		table, err := s.Table()
		if err != nil {
			return err
		}
		count, commandAt = table.Len(), table.At
	}
	for i := range count {
		command := commandAt(i)
		if err := scripts.Check(s.Dir, command.Argv, command.Line); err != nil {
			return err
		}
	}
	return nil
}
