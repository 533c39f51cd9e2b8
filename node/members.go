package node

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/internal/follower"
	"github.com/filchsched/filch/node/internal/native"
)

// A Member describes one member of the cluster, as a node sees it. The control API uses the same type.
type Member = control.Member

// Members returns all members that the node knows, including itself, sorted by name and then by ID. It returns nil
// before the node is ready.
func (n *Node) Members() []Member {
	if !n.isReady() {
		return nil
	}
	if n.network == nil {
		return []Member{n.standaloneMember()}
	}
	members := n.network.cluster.Members()
	all := make([]Member, 0, len(members))
	for _, m := range members {
		all = append(all, n.viewMember(m))
	}
	slices.SortFunc(all, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// A new member's name is part of its record, which arrives a few hundred milliseconds after the member is first seen.
const (
	nameWaitForListing = 2 * time.Second // how long a listing of the members waits for the names of new members
	// nameWaitForLookup is how long the lookup of an unknown name waits for the names of new members. It allows for one
	// retry of fetching a member's record.
	nameWaitForLookup = 7 * time.Second
)

// waitForNamedMembers is like Members, but first waits briefly for the names of members that have just joined.
func (n *Node) waitForNamedMembers(ctx context.Context) []Member {
	return n.awaitNames(ctx, nameWaitForListing)
}

// awaitNames returns Members once every member that joined less than within ago has a name, or after within.
func (n *Node) awaitNames(ctx context.Context, within time.Duration) []Member {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	isNew := func(m gossip.Member) bool { return m.Record == nil && m.State == core.Alive && m.Since < within }
	for n.isReady() && n.network != nil && slices.ContainsFunc(n.network.cluster.Members(), isNew) {
		select {
		case <-ctx.Done():
			return n.Members()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return n.Members()
}

// searchMembersWithRetry applies find to the members. If find misses a name that may belong to a new member, searchMembersWithRetry waits for
// the missing names and tries again.
func searchMembersWithRetry[T any](n *Node, find func([]Member) (T, error)) (T, error) {
	if found, err := find(n.waitForNamedMembers(context.Background())); !errors.Is(err, fit.ErrNamesMissing) {
		return found, err
	}
	return find(n.awaitNames(context.Background(), nameWaitForLookup))
}

// standaloneMember returns the Member that describes a node without a network.
func (n *Node) standaloneMember() Member {
	free, age := max(0, n.cores()-n.work.tally.BusyCores()), 0.0
	return Member{
		Name: n.config.Name, ID: n.self.identity.ID().String(), Self: true, State: control.StateAlive,
		Addrs: []string{}, Labels: nonNilMap(n.config.Labels), Level: "self", LevelReason: core.BySelf.String(),
		OS: runtime.GOOS, Arch: runtime.GOARCH, Version: version(), CPUFeatures: native.Features(), Features: feature.Own(),
		Cores: n.cores(), MemoryBytes: n.memory, Kinds: nonNilList(n.taskKinds()), Has: formatSupplies(n.supplies()),
		FreeCores: &free, Load: &control.Load{}, AgeSeconds: &age,
	}
}

// isAlive reports whether gossip considers the member with the given ID to be working.
func (n *Node) isAlive(id string) bool {
	decoded, err := peer.Decode(id)
	if err != nil || !n.isReady() || n.network == nil {
		return false
	}
	m, ok := n.network.cluster.Member(decoded)
	return ok && m.State == core.Alive
}

// viewMember converts a member to the control API's type.
func (n *Node) viewMember(m gossip.Member) Member {
	v := Member{
		Name: m.Name, ID: m.ID.String(), Self: m.Self, State: m.State.String(),
		Addrs: nonNilList(m.Addrs), Labels: nonNilMap(m.Labels),
		Kinds: []string{}, Cordoned: m.Marks&core.Cordoned != 0, Working: m.Marks&core.Working != 0,
	}
	if m.Level != 0 || m.Self {
		v.Level, v.LevelReason = m.Level.String(), m.Reason.String()
	}
	if !m.State.Present() {
		v.Gone = new(time.Now().Add(-m.Since).Round(time.Second))
	} else if n.isTunnelled(m.ID) {
		v.Via = control.ViaSSH
	}
	if m.RTT > 0 {
		seconds := m.RTT.Seconds()
		v.RTTSeconds = &seconds
	}
	if r := m.Record; r != nil {
		v.OS, v.Arch, v.Version = r.OS, r.Arch, r.Version
		v.Cores, v.MemoryBytes, v.Kinds, v.Has = r.Cores, r.Memory, nonNilList(r.Kinds), r.Has
		v.Conflict, v.NotLending, v.CPUFeatures = follower.Conflict(r), r.NotLending, r.CPUFeatures
		v.Files, v.FilesReason = apiview.Files(r)
		v.Features = slices.Clone(m.Evidence().Names())
	}
	if m.Heard {
		free, age := m.News.FreeCores, m.News.Age.Seconds()
		v.FreeCores, v.AgeSeconds = &free, &age
		v.Load = &control.Load{
			QueuedCoreSeconds: m.News.Queued.Seconds(),
			Surplus:           m.News.Standing&core.Surplus != 0,
			Starved:           m.News.Standing&core.Starved != 0,
		}
	}
	return v
}

// nonNilList copies a list; the copy is never nil, so that JSON has [] and not null.
func nonNilList(list []string) []string { return append([]string{}, list...) }

// nonNilMap copies a map; the copy is never nil, so that JSON has {} and not null.
func nonNilMap(m map[string]string) map[string]string {
	all := make(map[string]string, len(m))
	maps.Copy(all, m)
	return all
}

// longestRTT returns the round-trip time to the farthest member, or 0 if none has been measured.
func (n *Node) longestRTT() (longest time.Duration) {
	if n.network == nil {
		return 0
	}
	for _, m := range n.network.cluster.Members() {
		if m.State.Present() {
			longest = max(longest, m.RTT)
		}
	}
	return longest
}
