package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/problem"
)

// A joiner brings a node into its cluster, in the background: a machine that boots without a network is a node all the
// same, and reports that it has not joined.
//
// A join string with the addresses of another cluster's members is a mistake of the user. On the first start it ends Run
// with an error, and leaves nothing in the data directory that would hinder a second try. On later starts the node only
// logs the error and keeps trying, because a node of a running cluster must not end when a machine at an old address has
// moved to another cluster.
type joiner struct {
	self     *nodeIdentity
	invited  []peer.AddrInfo // the members in the join strings
	wire     wire
	cluster  membership
	log      *slog.Logger
	problems *problem.Set
	joined   *joinState

	lastFailed atomic.Pointer[failedDiscovery] // the last one; nil if there was none
}

// A joinState records that a member has answered, or that there was none to join.
type joinState struct {
	done chan struct{} // closed by set
	once sync.Once
}

func (s *joinState) set() { s.once.Do(func() { close(s.done) }) }

func (s *joinState) isSet() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// Pauses between tries to join: the first at once, then growing up to a minute, each
// between half and all of it, so that a rack that boots does not knock in step.
const (
	firstJoinDelay = 500 * time.Millisecond
	maxJoinDelay   = time.Minute
	joinTimeout    = 30 * time.Second // for one try
)

// run tries the members in the join strings until one answers, and each member that mDNS
// finds, when it finds it.
func (j *joiner) run(ctx context.Context) error {
	toTry := slices.DeleteFunc(slices.Clone(j.invited), func(p peer.AddrInfo) bool { return p.ID == j.self.identity.ID() })
	if len(toTry) == 0 {
		j.joined.set() // no member to join: this node begins a cluster, or mDNS finds one
	}
	try := make(chan time.Time, 1)
	try <- time.Now()
	again := (<-chan time.Time)(try)
	pause := firstJoinDelay
	for {
		select {
		case <-ctx.Done():
			return nil
		case found := <-j.wire.Found():
			j.joinDiscovered(ctx, found)
		case <-again:
			again = nil
			if j.joined.isSet() {
				continue
			}
			if err := j.joinOnce(ctx, toTry); err != nil {
				if fatal := j.handleJoinError(ctx, err); fatal != nil {
					return fatal
				}
				again = time.After(pause/2 + rand.N(pause/2))
				pause = min(2*pause, maxJoinDelay)
			}
		}
	}
}

// joinDiscovered joins through a member that was found on the local network. mDNS tells of each once an hour, and it may not
// answer at that moment: so the cluster learns of it, and dials it again while it is missing.
func (j *joiner) joinDiscovered(ctx context.Context, found peer.AddrInfo) {
	j.cluster.Learn(found)
	if m, ok := j.cluster.Member(found.ID); ok && m.State == core.Alive && j.joined.isSet() {
		j.wire.Learn(found.ID, found.Addrs)
		return // joining through every member would connect each node with all others
	}
	if err := j.joinOnce(ctx, []peer.AddrInfo{found}); err != nil {
		j.lastFailed.Store(&failedDiscovery{found.ID, err})
		j.log.Debug("cannot join a node found on the local network", "peer", found.ID, "err", err)
	}
}

// An unmet is a member that was found on the local network and did not answer at first.
type failedDiscovery struct {
	id  peer.ID
	why error
}

// discoveryProblem is what is wrong until such a member is met; "" if nothing is.
func (j *joiner) discoveryProblem() string {
	u := j.lastFailed.Load()
	if u == nil {
		return ""
	}
	if _, known := j.cluster.Member(u.id); known { // it was met; if it is gone by now, that is another matter
		j.lastFailed.CompareAndSwap(u, nil)
		return ""
	}
	return fmt.Sprintf("mdns: cannot join a node found on the local network: %v", u.why)
}

func (j *joiner) joinOnce(ctx context.Context, peers []peer.AddrInfo) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if err := j.cluster.Join(ctx, peers); err != nil {
		return err
	}
	j.problems.Solve("join")
	j.joined.set()
	return nil
}

// handleJoinError logs why joining failed, once for each reason, and returns an error if
// trying on makes no sense.
func (j *joiner) handleJoinError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	var wrong *identity.WrongClusterError
	if errors.As(err, &wrong) && j.self.newToCluster {
		if j.self.dir != "" {
			datadir.ForgetSecret(j.self.dir) // a second try, with the right join string, is as the first
		}
		return fmt.Errorf("the nodes at the join string's addresses belong to a different cluster: %w", wrong)
	}
	if rotated := (*host.RotatedError)(nil); errors.As(err, &rotated) && j.self.newToCluster {
		if j.self.dir != "" {
			datadir.ForgetSecret(j.self.dir)
		}
		return errors.New("the join string is no longer valid, because the cluster's secret was rotated: run \"filch join-string\" on a node of the cluster to get a new one")
	}
	if refused := whyRefused(err); refused != "" {
		err = errors.New(refused)
	} else if only := loopbackOnly(j.invited); only != "" {
		err = fmt.Errorf("the join string contains only the loopback address %s, and no node of its cluster answers there: restart the node that issued it with --listen and an address that other machines can reach, then get a new join string", only)
	}
	if j.problems.Note("join", err.Error()) {
		j.log.Warn("cannot join the cluster yet; retrying", "err", err)
	}
	return nil
}

// loopbackOnly names where peers are if none of them is at an address that another machine could reach; else "".
func loopbackOnly(peers []peer.AddrInfo) string {
	at := ""
	for _, p := range peers {
		for _, hostPort := range control.HostPorts(announcedAddrs(p.Addrs)) {
			a, err := netip.ParseAddrPort(hostPort)
			if err != nil || !a.Addr().IsLoopback() {
				return ""
			}
			at = hostPort
		}
	}
	return at
}
