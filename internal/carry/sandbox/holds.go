package sandbox

import (
	"context"
	"path"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file asks the home to hold the locks of a command (see folder/holds.go).

// holdQueryTimeout is how long the home may take to answer a query about locks. A command cannot do without the answer, so
// the limit must suit the slowest link on which leases survive.
const holdQueryTimeout = 7 * time.Second

// claimantKey is the key under which the context of a command has its wire.Claimant.
type claimantKey struct{}

// startingClaimant returns the wire.MachineQuery.Request for a wire.QueryChanged. At the start of a command, it makes the
// home end the holds of the task's earlier attempts, which the command would take for the locks of another process.
func startingClaimant(ctx context.Context) []byte {
	if began, ok := ctx.Value(homeStateAtStartKey{}).(*homeStateAtStart); !ok || began.Of != 0 {
		return nil
	}
	claimant, _ := ctx.Value(claimantKey{}).(string)
	return []byte(claimant)
}

// listWithoutOwnLocks lists the carried directory for a command in directory mode. Like startingClaimant, it leaves out
// the locks of the task's earlier attempts.
func listWithoutOwnLocks(ctx context.Context, client *homeclient.Client, at *Place) (*homeclient.Listing, error) {
	ctx = homeconn.WithUnreachableTimeout(ctx)
	list, err := client.List(ctx)
	mayBePlaceholder := func(e view.Entry) bool { return (e.Size == 0 || e.Mode.IsDir()) && view.IsLockName(e.Path) }
	if err != nil || !slices.ContainsFunc(list.Entries, mayBePlaceholder) {
		return list, err
	}
	if _, err := client.Query(ctx, &wire.MachineQuery{Kind: wire.QueryEndHolds, Request: []byte(wire.Claimant(at.Key, at.Task))}); err != nil {
		return nil, err
	}
	return client.List(ctx)
}

// Hold implements view.LockHolder.
func (a *homeArbiter) Hold(ctx context.Context, h view.Hold) view.HoldVerdict {
	h.Path = a.wirePath(h.Path)
	query := wire.MachineQuery{Kind: wire.QueryHoldFile, Locks: []view.Lock{h.Lock}, Knows: []wire.PathValue{{Is: uint64(h.Create)}}}
	if h.IsName {
		query.Kind = wire.QueryHoldName
	}
	reply, err := a.ask(ctx, query, holdQueryTimeout)
	if err != nil {
		return view.HoldUnanswered
	}
	return reply.Hold
}

// UpdateHolds implements view.LockHolder.
func (a *homeArbiter) UpdateHolds(ctx context.Context, updates []view.HoldUpdate) (lost []string, err error) {
	reply, err := a.ask(ctx, wire.MachineQuery{Kind: wire.QueryUpdateHolds, Knows: holdValues(updates, a.wirePath)}, holdQueryTimeout)
	for _, at := range reply.Paths {
		lost = append(lost, path.Join("/", at))
	}
	return lost, err
}

// MayRestart implements view.LockHolder.
func (a *homeArbiter) MayRestart() bool {
	mustStayRemote := len(a.place.NodeDirs) > 0 || a.place.Cold != nil && !a.place.Cold.MayYield
	return !mustStayRemote && !a.place.guard.forbidsRepeat()
}

// IsCache implements view.LockHolder.
func (a *homeArbiter) IsCache(at string) bool { return mayStayOutdated(at) }

// holdValues returns wire.Claims.Holds.
func holdValues(updates []view.HoldUpdate, convert func(path string) string) (all []wire.PathValue) {
	for _, update := range updates {
		all = append(all, wire.PathValue{Path: convert(update.Path), Is: uint64(update.State)})
	}
	return all
}
