// Package fit decides whether any member of a cluster could run a job's commands or a function call, and counts the
// reasons if none could. Such a job would wait forever, usually because of a wrong flag, so its submitter gets the
// reasons at once. Slurm refuses such jobs too. Kubernetes and Nomad keep them and report the counts on request, which
// suits clusters that scale automatically.
//
// Check considers only the members' announcements. It ignores whether a member currently has free capacity or has the
// job's directory, because a job can wait for these. No job is refused while a member has not yet announced itself or
// the node has not yet joined its cluster, since a suitable member may still appear.
//
// The scheduler (steal/core, where.go) applies these rules again, independently, when it hands over tasks.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package fit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/internal/plural"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/native"
	"github.com/filchsched/filch/steal/core"
)

// The kinds of tasks that members announce: commands, Go functions and WebAssembly programs.
const (
	kindExec = "exec"
	kindFunc = "func"
	kindWasm = "wasm"
)

// A Reason explains why a member cannot take a job. Reasons are ordered from the easiest to the hardest to remedy.
type Reason uint8

// These are the reasons why a member cannot take a job.
const (
	// Directory means that the member lacks the job's directory. Members do not announce this, so it is discovered only
	// when a task is about to be sent.
	Directory  Reason = iota + 1
	Unreadable        // the member has the job's directory, but its user may not read it
	Kind              // the member accepts no commands, or runs no functions
	Function          // the member does not know the function
	Label             // the member lacks a label that the job requires
	Kept              // the member is reserved for jobs that require one of its labels
	Version           // the member's release is too far from this node's
	Feature           // the member's release lacks a feature that the job needs
	Memory            // the member has too little memory
	Cores             // the member has too few cores
	Resource          // the member has too little of a resource other than cores and memory
	Down              // the member does not respond
	Gone              // the job names the member, but it has left the cluster
	Avoid             // the job's Avoid list excludes the member
	On                // the job is restricted to other nodes
	Away              // the job must stay on its home node
	Metered           // the member is metered, and the job does not select it
)

// A Count is the number of members that cannot take a job for one reason.
type Count struct {
	Reason Reason
	Of     string // the reason's detail, such as the label or the version
	N      int
	Name   string   // name of the first member with this reason
	Names  []string // names of all these members; set only if the reason is Feature
}

// A Verdict counts the members that could take a job, and groups the remaining members by reason.
type Verdict struct {
	Able    int     // members that could take the job
	Unknown int     // members that have announced too little to decide
	Counts  []Count // members that could not take the job, most frequent reason first
}

// A jobMatcher decides which members could take a job.
type jobMatcher struct {
	terms             *core.Terms
	membersLackingDir []core.Lack                             // members that have reported lacking the job's directory
	hasFunction       func(*control.Member) (yes, known bool) // whether a member has the called function; nil if all do
}

// Check determines which members could take a job that is submitted on the member marked Self. That member can run the
// job regardless of which tasks it accepts from other nodes.
func Check(t *core.Terms, members []control.Member) Verdict {
	return jobMatcher{terms: t}.checkAll(members)
}

// CheckKnowing is like Check for a function call. knows reports whether a member has the function, and whether that
// information is available.
func CheckKnowing(t *core.Terms, members []control.Member, knows func(*control.Member) (yes, known bool)) Verdict {
	return jobMatcher{terms: t, hasFunction: knows}.checkAll(members)
}

// UsableCores returns the total cores of the members that could take a job now. lacks lists the
// members that have reported that they lack the job's directory.
func UsableCores(t *core.Terms, members []control.Member, lacks []core.Lack) (cores int) {
	for k := range members {
		if why, _ := (jobMatcher{terms: t, membersLackingDir: lacks}).checkMember(&members[k]); why == 0 && !members[k].Cordoned && !refusesToLend(&members[k]) {
			cores += members[k].Cores
		}
	}
	return cores
}

// IsMetered reports whether a member is on a paid link.
func IsMetered(m *control.Member) bool { return m.Labels[feature.MeteredKey] == feature.MeteredValue }

// refusesToLend reports whether a member is not lending its cores to the node that has listed it.
func refusesToLend(m *control.Member) bool { return m.NotLending != "" && !m.Self }

func (j jobMatcher) checkAll(members []control.Member) (v Verdict) {
	for k := range members {
		m := &members[k]
		if m.State == control.StateLeft && !slices.Contains(j.terms.Where.On, core.PeerID(m.ID)) {
			continue // no longer a member
		}
		switch why, of := j.checkMember(m); {
		case why != 0:
			v.addReason(why, of, m)
		case of == detailUnknown:
			v.Unknown++
		default:
			v.Able++
		}
	}
	slices.SortStableFunc(v.Counts, func(a, b Count) int {
		return cmp.Or(cmp.Compare(b.N, a.N), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Of, b.Of))
	})
	return v
}

// detailUnknown is the detail that checkMember returns, with reason 0, for a member that has not announced enough to
// decide.
const detailUnknown = "unknown"

// Values of Count.Of, other than a task kind, when the reason is Kind.
const (
	detailOnlyWasm   = "only wasm"    // the node accepts only WebAssembly programs
	detailNeedsCarry = "carried wasm" // the job is WebAssembly, but needs a directory that the node does not expose
	detailNoWasm     = "no wasm"      // the node accepts commands, but cannot run WebAssembly
)

// reasonByBar maps the scheduler's reasons for excluding a node (task.Bar) to this package's Reasons.
var reasonByBar = map[task.Bar]Reason{
	"": 0, task.BarOn: On, task.BarAvoid: Avoid, task.BarLocal: Away, task.BarKind: Kind, task.BarLabel: Label, task.BarMemory: Memory, task.BarCores: Cores,
	task.BarNamed: Resource, task.BarKept: Kept, task.BarMetered: Metered,
}

// checkMember returns the reason why m cannot take the job, with its detail, or 0 if m may be able to.
func (j jobMatcher) checkMember(m *control.Member) (why Reason, of string) {
	t, w := j.terms, &j.terms.Where
	bounds := task.Bounds[core.PeerID]{Kind: cmp.Or(t.Kind, task.KindProc), Needs: &t.Needs, Require: withoutFeatures(w.Require),
		On: w.On, Avoid: w.Avoid, Local: w.Local, Shares: w.Dir != nil}
	bar, of := bounds.Bar(&task.Site[core.PeerID]{
		ID: core.PeerID(m.ID), Home: m.Self, Kinds: Kinds(m.Kinds), Labels: Labels(m.Labels, m.OS, m.Arch, m.CPUFeatures),
		Cores: m.Cores, Memory: m.MemoryBytes, Has: task.ParseSupplies(m.Has),
	})
	if bar == task.BarMetered && slices.Contains(w.Require, feature.EachNode.Label()) {
		bar = "" // this is the last check of Bar, which has not seen the label
	}
	switch why = reasonByBar[bar]; {
	case why == On || why == Avoid || why == Away:
		return why, of
	case m.State == control.StateFailed:
		return Down, ""
	case m.State == control.StateLeft:
		return Gone, ""
	case !m.Self && m.Cores == 0:
		return 0, detailUnknown
	case m.Conflict != "":
		return Version, strings.Trim(m.Version, "()") // a local build reports "(devel)"
	case why == Kind && slices.Contains(w.Require, task.WebAssembly) && slices.Contains(m.Kinds, kindExec):
		return why, detailNoWasm
	case why == Kind && slices.Contains(m.Kinds, kindWasm) && slices.Contains(w.Require, task.WebAssembly):
		return why, detailNeedsCarry
	case why == Kind && slices.Contains(m.Kinds, kindWasm):
		return why, detailOnlyWasm
	case why == Kind:
		return why, string(bounds.Kind)
	case why == Memory:
		return why, fmt.Sprintf("%d MiB", (t.Needs.Memory+1<<20-1)>>20)
	case why == Cores:
		return why, fmt.Sprint(t.Needs.CoresOrOne())
	case why == Resource:
		return why, fmt.Sprintf("%s=%v", of, t.Needs.Of(of))
	case why != 0:
		return why, of
	}
	if missing := missingAbilities(featuresNeededOn(m, t), m); missing != "" {
		return Feature, missing
	}
	if j.hasFunction != nil {
		if yes, known := j.hasFunction(m); !known {
			return 0, detailUnknown
		} else if !yes {
			return Function, t.Name
		}
	}
	k := slices.IndexFunc(j.membersLackingDir, func(l core.Lack) bool { return string(l.Peer) == m.ID })
	switch {
	case k < 0 || w.Dir == nil || m.State != control.StateAlive: // m may have the directory when it returns
		return 0, ""
	case j.membersLackingDir[k].Reason.Is(cause.UnreadableDir):
		return Unreadable, w.Dir.Path
	}
	return Directory, w.Dir.Path
}

// Kinds converts the task kinds that a node has announced. It omits kinds that this release does not know.
func Kinds(names []string) []task.Kind {
	kinds := []task.Kind{}
	for _, name := range names {
		switch name {
		case kindExec:
			kinds = append(kinds, task.KindProc)
		case kindWasm:
			kinds = append(kinds, task.KindWasm)
		case kindFunc:
			kinds = append(kinds, task.KindFunc)
		}
	}
	return kinds
}

// Labels returns a node's labels as sorted "key=value" strings, including the implicit ones.
func Labels(own map[string]string, system, arch, cpuFeatures string) []string {
	list := []string{labelOS + system, labelArch + arch}
	if cpuFeatures != "" {
		list = append(list, native.LabelPrefix+cpuFeatures)
	}
	for key, value := range own {
		list = append(list, key+"="+value)
	}
	slices.Sort(list)
	return list
}

func (v *Verdict) addReason(why Reason, of string, m *control.Member) {
	i := slices.IndexFunc(v.Counts, func(c Count) bool { return c.Reason == why && c.Of == of })
	if i < 0 {
		v.Counts = append(v.Counts, Count{Reason: why, Of: of, Name: cmp.Or(m.Name, m.ID)})
		i = len(v.Counts) - 1
	}
	v.Counts[i].N++
	if why == Feature {
		v.Counts[i].Names = append(v.Counts[i].Names, cmp.Or(m.Name, m.ID))
	}
}

// Err returns a *Refusal if no member could take the job.
func (v Verdict) Err() error {
	if v.Able+v.Unknown > 0 {
		return nil
	}
	return &Refusal{v.Counts}
}

// A Refusal is the error for a job that no node can take. It holds the reasons.
type Refusal struct{ Counts []Count }

// Error returns the message followed by the hint.
func (r *Refusal) Error() string {
	if len(r.Counts) == 0 {
		return r.Message()
	}
	return r.Message() + ": " + r.Hint()
}

// maxListedReasons is the maximum number of reasons in a message.
const maxListedReasons = 6

// Message lists the reasons why no member can take the job, each with its number of members.
func (r *Refusal) Message() string {
	var parts []string
	for k, c := range r.Counts {
		if k == maxListedReasons {
			parts = append(parts, "and "+plural.Count(len(r.Counts)-k, "more reason"))
			break
		}
		parts = append(parts, c.String())
	}
	if len(parts) == 0 {
		return "no node can take this job: no nodes are known"
	}
	return "no node can take this job: " + strings.Join(parts, ", ")
}

// Hint returns advice for the reason that is easiest to remedy.
func (r *Refusal) Hint() string {
	if len(r.Counts) == 0 {
		return ""
	}
	c := slices.MinFunc(r.Counts, func(a, b Count) int { return cmp.Compare(a.Reason, b.Reason) })
	if slices.ContainsFunc(r.Counts, func(c Count) bool { return c.Reason == Metered }) {
		c.Reason = Metered // nothing else keeps the job from that member
	}
	switch c.Reason {
	case Directory, Unreadable:
		switch {
		case carry.TooMuch(c.Of):
			return "run it from your project's directory with --carry, which sends the files to other nodes"
		case c.Reason == Unreadable:
			return "run that node as the user who submits the job, or use --carry to send the files to other nodes"
		}
		return "use --carry to send the files to other nodes, or work in a directory that all nodes share"
	case Kind:
		if c.Of == string(task.KindFunc) {
			return "start a program that defines the function on that machine"
		} else if c.Of == detailNoWasm {
			return feature.Remedy("that machine")
		} else if c.Of == detailNeedsCarry {
			return "use --carry to send the files to other nodes"
		}
		return "start a node with filch up --accept exec"
	case Function:
		return "run the same program on that machine, or one that defines this version of the function"
	case Label:
		if strings.HasPrefix(c.Of, native.LabelPrefix) {
			return "name the processor instead of asking for the native one, as in -march=x86-64-v3, or allow this machine to run the commands"
		}
		if c.missingPlatform() != "" {
			return "start a node on such a machine, or build the program for the machines that you have"
		}
		return "start a node with --label " + c.Of + ", or require a label that a node has (see filch nodes)"
	case Kept:
		return "add --require " + c.Of + " if the job is meant to run there"
	case Metered:
		return "select it with --on or --require if the job is meant to run there"
	case Version:
		return "upgrade filch on all machines"
	case Feature:
		return feature.Remedy(joinNames(c.Names))
	case Memory, Cores:
		return "request less, or add a larger machine"
	case Resource:
		return "request less, or declare the resource on a node with filch up --has " + c.Of
	case Down, Gone:
		return "restart that node, or choose other nodes (see filch nodes)"
	}
	return "choose other nodes (see filch nodes)"
}

// missingPlatform returns the operating system or architecture that the members lack, or "" if the reason is something
// else.
func (c Count) missingPlatform() string {
	for _, kind := range []string{labelOS, labelArch} {
		if what, ok := strings.CutPrefix(c.Of, kind); ok && c.Reason == Label {
			return what
		}
	}
	return ""
}

// String returns a phrase such as "3 nodes do not accept commands" or, for one node, "n1 does not accept commands".
func (c Count) String() string {
	who, one := fmt.Sprintf("%d nodes", c.N), c.N == 1
	if one {
		who = c.Name
	}
	is := func(singular, plural string) string {
		if one {
			return who + " " + singular
		}
		return who + " " + plural
	}
	switch c.Reason {
	case Directory:
		return is("does not have the directory", "do not have the directory") + " " + c.Of
	case Unreadable:
		because := map[bool]string{true: ", because it runs", false: ", because they run"}[one]
		return is("may not read", "may not read") + " " + c.Of + because + " as another user"
	case Kind:
		if c.Of == string(task.KindFunc) {
			return is("runs no functions", "run no functions")
		} else if c.Of == detailOnlyWasm {
			return is("takes", "take") + " only WebAssembly"
		} else if c.Of == detailNeedsCarry {
			return is("takes", "take") + " WebAssembly only with --carry"
		} else if c.Of == detailNoWasm {
			return is("does not support", "do not support") + " WebAssembly"
		}
		return is("does not accept commands", "do not accept commands")
	case Function:
		return is("does not know", "do not know") + " the function " + c.Of
	case Label:
		if strings.HasPrefix(c.Of, native.LabelPrefix) {
			return is("is", "are") + " not known to have the same CPU features as the submitting machine, which -march=native requires"
		}
		if m := c.missingPlatform(); m != "" {
			return is("does not run on", "do not run on") + " " + m
		}
		return is("lacks", "lack") + " the label " + c.Of
	case Kept:
		return is("is", "are") + " reserved for jobs that require " + c.Of
	case Metered:
		return is("is", "are") + " metered"
	case Version:
		of := ""
		if c.Of != "" {
			of = " (" + c.Of + ")"
		}
		return is("has", "have") + " a version of filch" + of + " that is incompatible with this node's"
	case Feature:
		return is("runs", "run") + " an older release of filch, which cannot " + c.Of
	case Memory:
		return is("has", "have") + " less memory than " + c.Of
	case Cores:
		return is("has", "have") + " fewer cores than " + c.Of
	case Resource:
		return is("does not have", "do not have") + " " + c.Of
	case Down:
		return is("does not answer", "do not answer")
	case Gone:
		return is("has left", "have left")
	case Avoid:
		if c.Of != "" {
			return is("has", "have") + " the label " + c.Of + ", which --avoid excludes"
		}
		return is("is excluded by --avoid", "are excluded by --avoid")
	case On:
		return is("is", "are") + " not listed in --on"
	}
	return is("is", "are") + " remote, and the job must stay on its home machine"
}

// Returning names the members that have failed or left but could take a job if they returned. It returns nothing if
// another member can take the job now, or if no absent member could take it either.
func Returning(t *core.Terms, members []control.Member) (names []string) {
	if Check(t, members).Err() == nil {
		return nil
	}
	for _, m := range members {
		if m.State != control.StateFailed && m.State != control.StateLeft {
			continue
		}
		m.State = control.StateAlive
		named := slices.Contains(t.Where.On, core.PeerID(m.ID))
		// The resources of a member that has announced no cores are unknown, so it counts only if the job names it.
		if why, _ := (jobMatcher{terms: t}).checkMember(&m); why == 0 && (named || m.Cores > 0) {
			names = append(names, cmp.Or(m.Name, m.ID))
		}
	}
	return names
}

// Keepers chooses k members to store replicas of a job's records. The records contain the job's commands and
// environment, so only nodes that satisfy its Require and Avoid constraints qualify. In order of importance, it prefers
// nodes named in On, nodes on other machines, nodes without a battery, and nearby nodes. On is only a preference, so
// that a job restricted to one node can have replicas too.
func Keepers(t *core.Terms, members []control.Member, k int) (ids []string, err error) {
	require := append(withoutFeatures(t.Where.Require), feature.Replicas.Label())
	may := jobMatcher{terms: &core.Terms{Where: core.Where{Require: require, Avoid: t.Where.Avoid}}}
	var outdated Verdict
	others, metered, left := 0, 0, []control.Member{}
	for _, m := range members {
		if m.Self || m.State != control.StateAlive || !slices.Contains(m.Kinds, kindExec) {
			continue
		}
		if IsMetered(&m) {
			metered++
			continue
		}
		others++
		switch why, of := may.checkMember(&m); why {
		case 0:
			left = append(left, m)
		case Feature:
			others--
			outdated.addReason(why, of, &m)
		}
	}
	if len(left) < k {
		err = fmt.Errorf("copies: %d %s commands (filch up --accept exec), but the cluster has %d",
			k, plural.Choose(k, "replica needs another node that accepts", "replicas need as many other nodes that accept"), others)
		if len(left) < others {
			err = fmt.Errorf("%w, and --require and --avoid leave only %d of those nodes", err, len(left))
		}
		if metered > 0 {
			err = fmt.Errorf("%w; metered nodes hold no replicas", err)
		}
		for _, c := range outdated.Counts {
			err = fmt.Errorf("%v (%s); %w", c, c.Hint(), err)
		}
		return nil, err
	}
	cost := func(m *control.Member) (c float64) {
		if len(t.Where.On) > 0 && !slices.Contains(t.Where.On, core.PeerID(m.ID)) {
			c += 4e6
		}
		if m.Level == "host" {
			c += 2e6
		}
		if m.Labels["battery"] != "" {
			c += 1e6
		}
		if m.RTTSeconds != nil {
			c += *m.RTTSeconds
		}
		return c
	}
	slices.SortStableFunc(left, func(a, b control.Member) int { return cmp.Compare(cost(&a), cost(&b)) })
	for _, m := range left[:k] {
		ids = append(ids, m.ID)
	}
	return ids, nil
}
