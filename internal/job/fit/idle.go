package fit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/steal/core"
)

// This file explains why idle nodes do not run a waiting job's tasks, since users expect idle nodes to help. It omits
// restrictions that the job itself imposes, such as --avoid.

// Idle counts, by reason, the other members that have free cores but cannot run a job's tasks. Members that are
// cordoned or not lending are reported only if no other member could run them. lacks lists the members that have
// reported lacking the directory.
func Idle(t *core.Terms, members []control.Member, lacks []core.Lack) []control.Unable {
	var v Verdict
	cordoned, others := control.Unable{Reason: "they are cordoned",
		Hint: "run \"filch uncordon NODE\" to let a node start tasks again"}, false
	notLending := control.Unable{Hint: "a node that was started with --lend-while takes tasks again once that command succeeds"}
	for k := range members {
		m := &members[k]
		if m.State != control.StateAlive {
			continue
		}
		switch why, of := (jobMatcher{terms: t, membersLackingDir: lacks}).checkMember(m); why {
		case 0:
			if refusesToLend(m) && !m.Cordoned {
				notLending.Nodes++
				notLending.Name, notLending.Reason = cmp.Or(m.Name, m.ID), "it is not lending its cores: "+m.NotLending
				continue
			}
			if cordoned.Nodes++; !m.Cordoned {
				others = true
			}
			cordoned.Name = cmp.Or(cordoned.Name, m.Name, m.ID)
		case On, Avoid, Away, Label:
		default:
			if !m.Self && m.FreeCores != nil && *m.FreeCores >= 1 {
				v.addReason(why, of, m)
			}
		}
	}
	// Once some member accepts commands, the cluster's users know the setting, and the other members are their laptops.
	hasServer := slices.ContainsFunc(members, func(m control.Member) bool { return slices.Contains(m.Kinds, kindExec) })
	all := []control.Unable{}
	for _, c := range v.Counts {
		who, they := fmt.Sprintf("%d nodes", c.N), "they"
		if c.N == 1 {
			who, they = c.Name, "it"
		}
		all = append(all, control.Unable{Nodes: c.N, Name: c.Name, Reason: they + strings.TrimPrefix(c.String(), who),
			Hint: c.Hint(), Normal: c.Reason == Kind && hasServer})
	}
	if cordoned.Nodes == 1 {
		cordoned.Reason = "it is cordoned"
	}
	if cordoned.Nodes > 0 && !others {
		all = append(all, cordoned)
	}
	if notLending.Nodes > 1 {
		notLending.Reason = "they are not lending their cores; \"filch nodes\" shows why"
	}
	if notLending.Nodes > 0 && !others {
		all = append(all, notLending)
	}
	return all
}

// Cordoned names the members that could run a job's tasks if all of them are cordoned. Otherwise it returns nothing.
func Cordoned(t *core.Terms, members []control.Member) (names []string) {
	for k := range members {
		m := &members[k]
		if why, _ := (jobMatcher{terms: t}).checkMember(m); why != 0 {
			continue
		}
		if !m.Cordoned {
			return nil
		}
		names = append(names, cmp.Or(m.Name, m.ID))
	}
	return names
}

// Hopeless returns an error if no member can run a job's tasks and a missing or unreadable directory is among the
// reasons. It returns nil if a member can run them, or is down and might do so after it returns.
func Hopeless(t *core.Terms, members []control.Member, lacks []core.Lack) error {
	v := jobMatcher{terms: t, membersLackingDir: lacks}.checkAll(members)
	has := func(reasons ...Reason) bool {
		return slices.ContainsFunc(v.Counts, func(c Count) bool { return slices.Contains(reasons, c.Reason) })
	}
	if has(Down) || !has(Directory, Unreadable) {
		return nil // Check covers the other reasons
	}
	return v.Err()
}
