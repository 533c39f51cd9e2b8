package host

import (
	"time"

	"github.com/filchsched/filch/internal/base/again"
)

// maintenanceInterval is the interval of the host's routine work. None of it is
// urgent, and an idle node should sleep.
const maintenanceInterval = 15 * time.Second

// maintenanceLoop periodically closes idle connections, tries to replace tunnels, follows changes of the machine's
// addresses, and saves the address book, until the host is closed.
func (h *Host) maintenanceLoop() {
	lastPruned := time.Now()
	for range again.Every(h.ctx, maintenanceInterval) {
		if time.Since(lastPruned) >= time.Hour {
			lastPruned = time.Now()
			h.prunePeers()
		}
		h.closeIdleConns()
		h.abortStalledBypasses()
		h.dialTunnelledPeers()
		h.maintainCircuits()
		if fresh := h.listenOnNewAddrs(); h.refreshAddrs() || fresh {
			h.sockets.clearSourceCache()
			if h.discovery != nil {
				h.discovery.restart()
			}
		}
		if h.book.isSaveDue() {
			h.saveBook()
		}
		h.logPathChanges()
	}
}

// prunePeers drops the state of the peers whose addresses have expired. Gossip forgets members, but nobody forgets a former
// member that was dialled once more, and a full table would keep new members out.
func (h *Host) prunePeers() {
	for _, id := range h.packets.peerIDs() {
		if len(h.peerstore.Addrs(id)) == 0 && len(h.swarm.ConnsToPeer(id)) == 0 {
			h.forgetPaths(id)
		}
	}
}

// closeIdleConns closes the connections that have been without streams for too long.
func (h *Host) closeIdleConns() {
	now := time.Now()
	for _, c := range h.conns.idleTooLong(now, h.lag.Patience(now)) {
		c.Close()
	}
}

// closeExcessConnsLoop calls closeIdleConns more often while there are more than targetConns connections, until the host is
// closed.
func (h *Host) closeExcessConnsLoop() {
	for {
		select {
		case <-h.conns.overTarget:
		case <-h.ctx.Done():
			return
		}
		for h.conns.count() > targetConns {
			select {
			case <-time.After(overTargetIdleTimeout / 2):
			case <-h.ctx.Done():
				return
			}
			h.closeIdleConns()
		}
	}
}

// logPathChanges logs the peers to which packets have lastingly switched from UDP to a stream, or back.
func (h *Host) logPathChanges() {
	for id, stream := range h.packets.pathChanges(time.Now(), h.swarm.Peers()) {
		if stream {
			h.log.Info("UDP packets do not reach a node, so they are sent over a stream of the TCP or QUIC connection to that node instead", "member", id)
		} else {
			h.log.Info("UDP packets reach a node again", "member", id)
		}
	}
}

// bookSaveDelay is how soon a new address is saved to the address book, and the minimum time between such saves. It is
// short because a node may be killed at any time, and must then find its peers again by itself.
const bookSaveDelay = 500 * time.Millisecond

// saveBookLoop saves the address book whenever it gains a peer or an address, until the host is closed. Changes within
// bookSaveDelay are saved together.
func (h *Host) saveBookLoop() {
	timer := time.NewTimer(bookSaveDelay)
	timer.Stop()
	defer timer.Stop()
	for {
		select {
		case <-h.book.saveSoon:
		case <-h.ctx.Done():
			return
		}
		timer.Reset(bookSaveDelay)
		select {
		case <-timer.C:
		case <-h.ctx.Done():
			return
		}
		h.saveBook()
	}
}

func (h *Host) saveBook() {
	if err := h.book.save(); err != nil {
		h.log.Warn("cannot save the address book of known nodes", "error", err)
	}
}

// pathProbeLoop repeats the probes that test whether UDP reaches a peer while any are unanswered, until the host is
// closed.
func (h *Host) pathProbeLoop() {
	timer := time.NewTimer(probeInterval)
	timer.Stop()
	defer timer.Stop()
	for {
		select {
		case <-h.packets.wakeProbeLoop:
		case due := <-timer.C:
			now := time.Now()
			h.lag.TimerFired(now, due)
			if !h.packets.tick(now) {
				continue
			}
		case <-h.ctx.Done():
			return
		}
		timer.Reset(probeInterval / 2)
	}
}
