package fit_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal/core"
)

// without makes a member an idle Linux node that has all features but the given ones.
func without(lacked ...feature.Feature) func(*control.Member) {
	return func(m *control.Member) {
		m.OS, m.FreeCores = "linux", new(1)
		m.Features = slices.DeleteFunc(feature.Own(), func(name string) bool {
			return slices.ContainsFunc(lacked, func(f feature.Feature) bool { return f.Name == name })
		})
	}
}

func describe(counts []fit.Count) string {
	var lines []string
	for _, c := range counts {
		lines = append(lines, c.String()+": "+c.Hint())
	}
	return strings.Join(lines, "\n")
}

func TestNodesThatAJobPassesOverAreNamed(t *testing.T) {
	lacksAll := without(feature.OfJobs()...)
	members := []control.Member{
		member("home", self, lacksAll), member("new", without()), member("a", lacksAll), member("b", without(feature.Limits)),
		member("laptop", lacksAll, func(m *control.Member) { m.Kinds = nil }),
	}
	const older = " an older release of filch, which cannot "
	for _, c := range []struct {
		name  string
		terms core.Terms
		want  string
	}{
		{"a plain command", core.Terms{Name: "exec make"}, ""},
		{"a private run", core.Terms{Name: "exec " + control.Private}, "a runs" + older + `run commands with --private: upgrade a with "filch upgrade"`},
		{"a private, carried job", core.Terms{Name: control.Private, Carries: true},
			"a runs" + older + `run commands with --private, or run commands with --carry: upgrade a with "filch upgrade"`},
		{"a gang", core.Terms{Gang: 2}, "a runs" + older + `run commands with --gang: upgrade a with "filch upgrade"`},
		{"resource limits", core.Terms{Where: core.Where{Require: []string{feature.Limits.Label()}}},
			"2 nodes run" + older + `apply your resource limits (ulimit): upgrade a, b with "filch upgrade"`},
		{"a job that avoids the node anyway", core.Terms{Carries: true, Where: core.Where{Avoid: []core.PeerID{"id-a"}}}, ""},
	} {
		if got := describe(fit.PassedOver(&c.terms, members)); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
		named := slices.ContainsFunc(fit.Idle(&c.terms, members, nil), func(u control.Unable) bool {
			return !u.Normal && strings.Contains(u.Reason, older) && strings.HasSuffix(c.want, u.Hint)
		})
		if named != (c.want != "") {
			t.Errorf("%s: the idle nodes are %v", c.name, fit.Idle(&c.terms, members, nil))
		}
		if err := fit.CheckFeatures(&c.terms, members); err != nil {
			t.Errorf("%s is refused although a node can run it: %v", c.name, err)
		}
	}
	pinned := core.Terms{Carries: true, Where: core.Where{On: []core.PeerID{"id-a"}}}
	if err := fit.CheckFeatures(&pinned, members); !strings.Contains(fmt.Sprint(err), `upgrade a with "filch upgrade"`) {
		t.Errorf("a job that may run only on an old node gives %v", err)
	}
}

func TestAFeatureOfALaterReleaseIsNeededAtHomeToo(t *testing.T) {
	terms := core.Terms{Where: core.Where{Require: []string{"filch.can=teleport"}}}
	err := fit.Check(&terms, []control.Member{member("home", self, without())}).Err()
	if !strings.Contains(fmt.Sprint(err), `home runs an older release of filch, which cannot run commands that need the feature "teleport"`) {
		t.Error(err)
	}
}

func TestOutdatedListsOnlyPresentNodesThatAcceptCommands(t *testing.T) {
	old := without(feature.Limits, feature.Requirements)
	got := describe(fit.Outdated([]control.Member{
		member("old", old), member("recent", without(feature.Requirements)), member("unknown"),
		member("gone", old, func(m *control.Member) { m.Gone = new(time.Time) }),
		member("laptop", old, func(m *control.Member) { m.Kinds = nil }),
	}))
	const want = `old runs an older release of filch, which cannot apply your resource limits (ulimit): upgrade old with "filch upgrade"`
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestReplicasPassOverOldNodes(t *testing.T) {
	members := []control.Member{member("home", self, without()), member("old", without(feature.Replicas)), member("new", without())}
	if ids, err := fit.Keepers(&core.Terms{}, members, 1); err != nil || fmt.Sprint(ids) != "[id-new]" {
		t.Errorf("one replica goes to %v (%v)", ids, err)
	}
	if _, err := fit.Keepers(&core.Terms{}, members, 2); !strings.Contains(fmt.Sprint(err), `replicas of --copies (upgrade old with "filch upgrade")`) {
		t.Errorf("two replicas give %v", err)
	}
}

func TestAPrivateJobIsGuardedWithTheSystemThatCanRunMostOfIt(t *testing.T) {
	system := func(name string, cores int) func(*control.Member) {
		return func(m *control.Member) { m.OS, m.Cores = name, cores }
	}
	members := []control.Member{member("mac", self, system("darwin", 8)), member("a", system("freebsd", 6)), member("b", system("freebsd", 6))}
	for _, c := range []struct {
		name  string
		where core.Where
		want  string
	}{
		{"true", core.Where{}, ""},
		{control.Private, core.Where{}, "os=freebsd"},
		{control.Private, core.Where{Avoid: []core.PeerID{"id-a"}}, "os=darwin"},
		{control.Private, core.Where{Require: []string{"os=darwin"}}, ""},
	} {
		if got := fit.GuardLabel(&core.Terms{Kind: task.KindProc, Name: c.name, Where: c.where}, members); got != c.want {
			t.Errorf("the job %s with %+v gets %q, want %q", c.name, c.where, got, c.want)
		}
	}
}

func TestAnOlderHomeNodeGetsConstraintsThatItUnderstands(t *testing.T) {
	terms := core.Terms{Kind: task.KindProc, Name: control.Private, Where: core.Where{Require: []string{"rack=r1", feature.Limits.Label()}}}
	members := []control.Member{
		member("new", self, without()), member("recent", without(feature.Requirements)),
		member("old", without(feature.Requirements, feature.Private)),
	}
	mac := member("mac", without(feature.Requirements), func(m *control.Member) { m.OS = "darwin" })
	for _, c := range []struct {
		home    string
		members []control.Member
		want    string
	}{
		{"", members, "[rack=r1] []"},
		{"recent", members, "[rack=r1 os=linux] [id-old]"},
		{"old", members, "[rack=r1 os=linux] []"},
		{"mac", append(members, mac), "[rack=r1 os=linux] [id-old]"},
	} {
		w := fit.ForHome(&terms, c.home, c.members)
		if got := fmt.Sprint(w.Require, w.Avoid); got != c.want {
			t.Errorf("the home node %q among %d members gets %s, want %s", c.home, len(c.members), got, c.want)
		}
	}
}
