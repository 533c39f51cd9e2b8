package submit

import (
	"syscall"

	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/jobspec"
)

// This file compiles a job before it is submitted, so that its user gets the notices and refusals of package jobspec.

// specOf returns the description from which the home node will compile s.
func (o *submitOptions) specOf(s *control.Submission, members []control.Member) (*jobspec.Spec, error) {
	spec, err := jobspec.New(*s)
	if s.Carry && o.Home != "" && !o.homeIsLocal(members) {
		spec.Snapshot = new(command.Away)
	}
	return spec, err
}

// compile compiles s and prints its notices.
func (o *submitOptions) compile(s *control.Submission, members []control.Member, notices *inputs.Hints) (*jobspec.Plan, error) {
	spec, err := o.specOf(s, members)
	if err != nil {
		return nil, err
	}
	if err := refuseBatchScripts(&o.scripts, spec); err != nil {
		return nil, err
	}
	facts := jobspec.Observe(spec, members, o.Home)
	facts.Advice, facts.NeededSecret = jobspec.AdviceOnUnusedNodes, spec.FindNeededSecret()

	plan, err := jobspec.Compile(spec, facts)
	if err != nil {
		return nil, err
	}
	if err := fit.CheckHome(o.Home, members); err != nil {
		return nil, err
	}
	if facts.NeededSecret != "" { // the home node does not read the user's scripts
		s.Local = plan.Terms.Where.Local
	}
	for _, notice := range plan.Notices {
		notices.Print(render.Sanitize(notice))
	}

	return plan, nil
}

// umask returns the umask of this process. It clears the umask for a moment, so nothing else in the process may change
// it concurrently.
func umask() *int {
	mask := syscall.Umask(0)
	syscall.Umask(mask)
	return &mask
}
