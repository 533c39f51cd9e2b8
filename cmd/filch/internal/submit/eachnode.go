package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/jobspec"
)

// registerDeviceLimit adds -j and its synonym -P, which a submitted job has only with --each.
func registerDeviceLimit(f *pflag.FlagSet) {
	f.StringP("jobs", "j", "", "with --each, run the command on at most `N` nodes at a time")
	f.VarP(f.Lookup("jobs").Value, "max-procs", "P", "")
	f.Lookup("max-procs").Hidden = true
}

// applyDeviceLimit applies the flags of registerDeviceLimit. "filch run --detach" has already applied its own.
func (o *submitOptions) applyDeviceLimit() error {
	switch {
	case o.flags == nil, !o.flags.Changed("jobs") && !o.flags.Changed("max-procs"):
		return nil
	case !o.Each:
		return errors.New(`--jobs cannot be used with "filch submit": ` + limitAdvice)
	}
	return o.LimitDevices(o.flags.Lookup("jobs").Value.String())
}

// assignNodes repeats the commands of a submission for each node that --each selects, and stores their standard
// input. It does nothing without that flag.
func (o *submitOptions) assignNodes(ctx context.Context, s *control.Submission, notices io.Writer) error {
	if !o.Each {
		return nil
	}
	hints := cmp.Or(o.hints, &inputs.Hints{Out: notices})
	for _, notice := range o.NoticesOfEach() {
		hints.Print(notice)
	}
	client, err := o.Node.Find(ctx)
	if err != nil {
		return err
	}
	members, err := client.Roster(ctx)
	if err != nil {
		return err
	}
	if err := s.Expand(); err != nil {
		return err
	}
	chosen, skipped, err := o.chooseNodes(*s, nil, members)
	if err != nil {
		return err
	}
	if len(o.stdin) > 0 {
		// The input can only cost the job its implied consent.
		if _, _, err := o.chooseNodes(*s, o.stdin, members); err != nil {
			return fmt.Errorf("%w; %s", err, jobflags.NoInputRemedy)
		}
	}
	selection, _ := fit.TermsAmong(&s.Demands, members) // ChooseNodes has checked the names
	s.Stdin = o.stdin
	if len(chosen)*len(s.Commands) > defaults.MaxJobTasks {
		return fmt.Errorf("--each: the inputs make more than %d tasks on %d nodes: submit them as several jobs", defaults.MaxJobTasks, len(chosen))
	}
	jobflags.PrintSkipped(o.warnings.Out, skipped)
	render.Notices(notices, jobspec.ReplacedNodeNotices(chosen, members))
	var away []string
	for _, m := range chosen {
		if m.Gone != nil {
			away = append(away, m.Name)
		}
	}
	if len(away) > 0 {
		render.Notices(notices, []string{"the job waits for the nodes that are away: " + render.NameList(away)})
	}
	s.TaskNodes = jobflags.TaskNodesOf(chosen, len(s.Commands))
	s.Commands, s.On, s.Avoid = slices.Repeat(s.Commands, len(chosen)), nil, nil
	// Avoided nodes must not store the job. They are given by ID, because only the roster knows the names of absent nodes.
	for _, avoided := range selection.Where.Avoid {
		s.Avoid = append(s.Avoid, string(avoided))
	}
	s.Require = append(slices.Clip(s.Require), task.EachNodeLabel)
	return nil
}

// chooseNodes returns the result of jobspec.ChooseNodes for s with the given standard input.
func (o *submitOptions) chooseNodes(s control.Submission, stdin []byte, members []control.Member) (chosen []control.Member, skipped []string, err error) {
	s.Stdin = stdin
	spec, err := o.specOf(&s, members)
	if err != nil {
		return nil, nil, err
	}
	chosen, skipped, err = jobspec.ChooseNodes(*spec, *jobspec.Observe(spec, members, o.Home))
	return chosen, skipped, jobflags.WithFlagName(err)
}
