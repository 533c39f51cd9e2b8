package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/internal/apiview"
)

// This file reports why a metered member is not spared the cluster's gossip. gossip/core/metered.go does the sparing.

// meteredProblem returns the reason why the metered members move as much traffic as any other, or "" if there is none.
func meteredProblem(members []gossip.Member) string {
	var metered, older []string
	unmetered := 0
	for _, m := range members {
		switch {
		case !m.State.Present():
		case m.Lacks(feature.Sparing):
			older = append(older, memberNameOrID(m))
		case m.Record.IsMetered():
			metered = append(metered, memberNameOrID(m))
		default:
			unmetered++
		}
	}
	slices.Sort(metered)
	slices.Sort(older)
	switch {
	case len(metered) > 0 && len(older) > 0:
		return fmt.Sprintf("metered: the idle traffic of %s is not reduced, because the release of filch on %s cannot %s: %s",
			apiview.JoinTruncated(metered), apiview.JoinTruncated(older), feature.Sparing.Ability, feature.Remedy(apiview.JoinTruncated(older)))
	case len(metered) > 1 && unmetered == 0:
		return fmt.Sprintf("metered: the idle traffic of %s is not reduced, because all running nodes are metered: start a node without --metered", apiview.JoinTruncated(metered))
	}
	return ""
}

// logMeteredProblems logs each new result of meteredProblem until ctx is done.
func (n *Node) logMeteredProblems(ctx context.Context) error {
	changes := n.network.cluster.Watch(ctx)
	hasSeenMetered := slices.ContainsFunc(n.network.cluster.Members(), func(m gossip.Member) bool { return m.Record.IsMetered() })
	logged := ""
	for change := range changes {
		if change.What&(core.ChangedState|core.ChangedRecord) == 0 {
			continue
		}
		member, _ := n.network.cluster.Member(change.ID)
		hasSeenMetered = hasSeenMetered || member.Record.IsMetered()
		if !hasSeenMetered {
			continue // listing all members at each change would slow down the start of a large cluster
		}
		problem := meteredProblem(n.network.cluster.Members())
		if problem != "" && problem != logged {
			n.log.Warn(problem)
		}
		logged = problem
	}
	return nil
}
