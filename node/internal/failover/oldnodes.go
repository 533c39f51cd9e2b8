package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/parts"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// This file keeps replicas and jobs with snapshots away from nodes of releases that do not support them. Members do not
// announce these features, and a version is only a commit, so the node asks each member that it is about to rely on. A
// member that does not answer is assumed to be new enough.

// probeTimeout is how long members may take to show which protocols they support.
const probeTimeout = 5 * time.Second

// tooOld returns those of the given members that cannot store a job's replica or, if hasFiles is true, its files.
func (f *Replicas) tooOld(ctx context.Context, members []string, hasFiles bool) []string {
	answers, protocol := f.Logs.Answers, copies.Protocol
	if hasFiles {
		answers, protocol = f.Files.AnswersAboutParts, parts.Protocol
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	old := make([]string, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			if !answers(ctx, m) && f.lacksProtocol(ctx, m, protocol) {
				old[i] = m
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(old, func(m string) bool { return m == "" })
}

// lacksProtocol reports whether a member declines a protocol. It sends no request, because a node without the protocol
// would reset the stream at the unexpected data, and so discard its refusal. A node with the protocol lets it wait until
// ctx is done.
func (f *Replicas) lacksProtocol(ctx context.Context, member, protocol string) bool {
	err := steal.Ask(ctx, f.Logs.Network, core.PeerID(member), protocol, func(s steal.Stream) error {
		_, err := s.Read(make([]byte, 1))
		return err
	})
	return err != nil && strings.Contains(err.Error(), "protocols not supported")
}

// chooseRecentKeepers is like fit.Keepers, but passes over the members that are too old, and returns them as skipped.
func (f *Replicas) chooseRecentKeepers(ctx context.Context, t *core.Terms, members []control.Member, k int, hasFiles bool) (group, skipped []string, err error) {
	for {
		group, err = fit.Keepers(t, members, k)
		old := f.tooOld(ctx, group, hasFiles)
		if len(old) == 0 {
			return group, skipped, err
		}
		skipped = append(skipped, old...)
		members = slices.DeleteFunc(members, func(m control.Member) bool { return slices.Contains(old, m.ID) })
	}
}

// maxProbedAtOnce is how many members CheckRunnable asks at a time.
const maxProbedAtOnce = 8

// CheckRunnable returns an error if a job with a snapshot may run only on nodes that are too old to use the snapshot.
func (f *Replicas) CheckRunnable(ctx context.Context, t *core.Terms) error {
	var able []string
	for _, m := range f.Members() {
		if fit.Check(t, []control.Member{m}).Err() != nil {
			continue
		}
		if m.Self {
			return nil
		}
		able = append(able, m.ID)
	}
	for some := range slices.Chunk(able, maxProbedAtOnce) {
		if len(f.tooOld(ctx, some, true)) < len(some) {
			return nil
		}
	}
	if len(able) == 0 { // the submission reports why no node fits
		return nil
	}
	return fmt.Errorf("the job may run only on nodes with an older release of filch, which cannot use the files of a job with --carry and --home: upgrade %s, or choose other nodes", f.listNames(able))
}

func (f *Replicas) listNames(members []string) string {
	const most = 5
	var names []string
	for _, m := range members[:min(len(members), most)] {
		names = append(names, f.NameOf(m))
	}
	if len(members) > most {
		names = append(names, fmt.Sprintf("and %d more nodes", len(members)-most))
	}
	return strings.Join(names, ", ")
}
