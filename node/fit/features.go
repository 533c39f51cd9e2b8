package fit

import (
	"runtime"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

// This file decides which features a job needs, and names the members that lack them. See package feature.

// Requirements returns t.Where.Require with the labels of the features that the other terms imply. These labels are
// derived where they are used and never stored, because a journal or a job may reach a node that cannot read them.
func Requirements(t *core.Terms) []string {
	require := slices.Clip(t.Where.Require)
	add := func(f feature.Feature, isNeeded bool) {
		if isNeeded && !slices.Contains(require, f.Label()) {
			require = append(require, f.Label())
		}
	}
	add(feature.Private, t.Kind != task.KindFunc && strings.TrimPrefix(t.Name, "exec ") == control.Private)
	add(feature.Carry, t.Carries)
	add(feature.Gang, t.Gang > 0)
	add(feature.LostAfter, t.LostAfter > 0)
	return require
}

// withoutFeatures returns a copy of a job's required labels without those of features.
func withoutFeatures(require []string) []string {
	return slices.DeleteFunc(slices.Clone(require), feature.IsLabel)
}

// featuresNeededOn returns the features that m needs in order to take a job. The job's home node needs none of those
// that ForHome leaves out, because a run executes its local commands itself.
func featuresNeededOn(m *control.Member, t *core.Terms) []feature.Feature {
	if m.Self {
		return feature.Required(feature.WithoutInferred(t.Where.Require))
	}
	return feature.Required(Requirements(t))
}

// missingAbilities returns what m cannot do of the required features, or "" if it is not known to lack any.
func missingAbilities(required []feature.Feature, m *control.Member) string {
	var abilities []string
	for _, f := range required {
		if f.MissingFrom(m.Features) {
			abilities = append(abilities, f.Ability)
		}
	}
	if last := len(abilities) - 1; last > 0 {
		return strings.Join(abilities[:last], ", ") + ", or " + abilities[last]
	}
	return strings.Join(abilities, "")
}

// PassedOver groups the members that could take a job if they did not lack a feature, or trust.
func PassedOver(t *core.Terms, members []control.Member) []Count {
	return slices.DeleteFunc(Check(t, members).Counts, func(c Count) bool { return c.Reason != Feature && c.Reason < Restricted })
}

// CheckFeatures returns an error if the only members that could take a job lack one of its features.
func CheckFeatures(t *core.Terms, members []control.Member) error {
	if len(PassedOver(t, members)) == 0 {
		return nil
	}
	return Check(t, members).Err()
}

// Outdated groups the present members that accept commands by the features that they lack. Jobs that need these
// features pass them over.
func Outdated(members []control.Member) []Count {
	var v Verdict
	for k := range members {
		m := &members[k]
		if missing := missingAbilities(feature.OfJobs(), m); missing != "" && m.Gone == nil && slices.Contains(m.Kinds, kindExec) {
			v.addReason(Feature, missing, m)
		}
	}
	return v.Counts
}

// Hint returns the remedy for the reason.
func (c Count) Hint() string { return (&Refusal{[]Count{c}}).Hint() }

// ForOlderGrantor returns the constraints of a job as they are sent to a node that lacks feature.Requirements. They
// exclude by ID the members other than the grantor that lack a feature. For system, see feature.ForOlderGrantor.
func ForOlderGrantor(t *core.Terms, grantor, system string, members []control.Member) core.Where {
	w, require := t.Where, Requirements(t)
	w.Require, w.Avoid = feature.ForOlderGrantor(require, system), slices.Clip(w.Avoid)
	required := feature.Required(require)
	for k := range members {
		m := &members[k]
		mayTake := m.ID != grantor && slices.Contains(m.Kinds, kindExec) && !slices.Contains(w.Avoid, core.PeerID(m.ID))
		if mayTake && missingAbilities(required, m) != "" && len(w.Avoid) < MaxNamed {
			w.Avoid = append(w.Avoid, core.PeerID(m.ID))
		}
	}
	return w
}

// ForHome returns the constraints of a job as they are sent to its home node, which is given by its ID or name.
func ForHome(t *core.Terms, home string, members []control.Member) core.Where {
	m := control.MemberNamed(members, home)
	if !feature.Requirements.MissingFrom(m.Features) {
		w := t.Where
		w.Require = feature.WithoutInferred(w.Require) // the home node derives them
		return w
	}
	return ForOlderGrantor(t, m.ID, commonSystem(t, members), members)
}

// GuardLabel returns the label that a stored job must require under a home node that lacks feature.Requirements, or "".
func GuardLabel(t *core.Terms, members []control.Member) string {
	return feature.GuardLabel(Requirements(t), commonSystem(t, members))
}

// commonSystem returns the operating system that has the most cores among the members that could take a job.
func commonSystem(t *core.Terms, members []control.Member) string {
	best, cores := runtime.GOOS, make(map[string]int)
	for k, m := range members {
		if m.OS == "" || Check(t, members[k:k+1]).Able == 0 {
			continue
		}
		cores[m.OS] += m.Cores
		if cores[m.OS] > cores[best] {
			best = m.OS
		}
	}
	return best
}

// CheckHome returns an error if a job's home node, which is given by its ID or name, lacks one of the job's features,
// or trust. No constraint keeps a job away from its own home node.
func CheckHome(t *core.Terms, home string, members []control.Member) error {
	m := control.MemberNamed(members, home)
	if err := checkTrustedHome(&m); err != nil {
		return err
	}
	for _, f := range feature.Required(Requirements(t)) {
		if f.MissingFrom(m.Features) && slices.Contains(m.Kinds, kindExec) {
			return f.Refusal(m.Name)
		}
	}
	return nil
}
