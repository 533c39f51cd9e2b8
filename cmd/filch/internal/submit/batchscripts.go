package submit

import (
	"github.com/filchsched/filch/cmd/filch/internal/batchscript"
	"github.com/filchsched/filch/internal/job/jobspec"
)

// refuseBatchScripts returns an error if a command of s runs a script that was written for another scheduler.
func refuseBatchScripts(scripts *batchscript.Checker, s *jobspec.Spec) error {
	count := s.Len()
	if s.Array != nil { // its commands differ only in a number
		count = min(count, 1)
	}
	for i := range count {
		command := s.Command(i)
		if err := scripts.Check(s.Dir, command.Argv, command.Line); err != nil {
			return err
		}
	}
	return nil
}
