package fit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

// This file has which nodes may keep the files of a job that was left with another node, and whether its commands may run on the machine that these come from.

// MayKeepFiles returns why this node, which is among the members, may not be the home of such a job; nil: it may. The job's labels hold for its files as for its commands, but for
// system and processor, and for nodes that it names: a home need not run commands.
func MayKeepFiles(t *core.Terms, members []control.Member) error {
	i := slices.IndexFunc(members, func(m control.Member) bool { return m.Self })
	if i < 0 {
		return nil
	}
	bounds := task.Bounds[core.PeerID]{
		Require: slices.DeleteFunc(slices.Clone(t.Where.Require), func(l string) bool { return strings.HasPrefix(l, "arch=") || strings.HasPrefix(l, "os=") }),
		Avoid:   slices.DeleteFunc(slices.Clone(t.Where.Avoid), func(a core.PeerID) bool { return !strings.Contains(string(a), "=") }),
	}
	if why := keepsFrom(&bounds, &members[i]); why != "" {
		return fmt.Errorf("%s may not keep the files of the job: %s", members[i].Name, why)
	}
	return nil
}

// KeepsFromOrigin returns why a command of such a job may not run on the machine that has its files, whatever that accepts of others; "": it may.
func KeepsFromOrigin(t *core.Terms, origin *control.Member) string {
	switch {
	case t.Where.Local:
		return "the job stays at its home (--local)"
	case t.Gang > 0 || slices.ContainsFunc(t.Needs.Named, func(n task.Need) bool { return !task.IsClusterWide(n.Name) }):
		return "a command runs there by itself, and without devices"
	}
	return keepsFrom(&task.Bounds[core.PeerID]{Require: t.Where.Require, On: t.Where.On, Avoid: t.Where.Avoid}, origin)
}

// keepsFrom returns why names and labels keep a job from a member; "": they do not.
func keepsFrom(b *task.Bounds[core.PeerID], m *control.Member) string {
	switch bar, of := b.Bar(&task.Site[core.PeerID]{ID: core.PeerID(m.ID), Home: true, Labels: Labels(m.Labels, m.OS, m.Arch)}); bar {
	case task.BarOn:
		return "it is not named with --on"
	case task.BarAvoid:
		return "the job avoids it"
	case task.BarLabel:
		return "it lacks the label " + of
	case task.BarKept:
		return "it is kept for jobs that require " + of
	}
	return ""
}
