package host

import (
	"time"

	"github.com/filchsched/filch/exec/again"
)

// maintainEvery is the interval of the host's routine work. None of it is
// urgent, and an idle node should sleep.
const maintainEvery = 15 * time.Second

// maintain closes idle connections, follows changes of addresses, and saves the
// book, until the host is closed.
func (h *Host) maintain() {
	for range again.Every(h.ctx, maintainEvery) {
		h.closeIdle()
		if fresh := h.listenOnNew(); h.refreshAddrs() || fresh {
			h.sockets.routesChanged()
			if h.lan != nil {
				h.lan.restart()
			}
		}
		h.saveBook()
		h.logWays()
	}
}

// closeIdle closes the connections that have been without streams for too long.
func (h *Host) closeIdle() {
	now := time.Now()
	for _, c := range h.idle.expired(now, h.lag.Patience(now)) {
		c.Close()
	}
}

// closeSurplus calls closeIdle more often while there are more than spareBelow connections, until the host is closed.
func (h *Host) closeSurplus() {
	for {
		select {
		case <-h.idle.surplus:
		case <-h.ctx.Done():
			return
		}
		for h.idle.count() > spareBelow {
			select {
			case <-time.After(surplusIdleAfter / 2):
			case <-h.ctx.Done():
				return
			}
			h.closeIdle()
		}
	}
}

// logWays logs lasting changes between UDP and streams.
func (h *Host) logWays() {
	for id, stream := range h.packets.newWays(time.Now(), h.swarm.Peers()) {
		if stream {
			h.log.Info("UDP packets do not reach a node, so they are sent over a stream of the TCP or QUIC connection to that node instead", "member", id)
		} else {
			h.log.Info("UDP packets reach a node again", "member", id)
		}
	}
}

// saveAfter is the delay until news in the book are saved, and the least interval of saves: a node may be killed at any
// time, and then has to find the others by itself.
const saveAfter = 500 * time.Millisecond

// saveNews saves the book after a new peer or address, until the host is closed. News that arrive
// during the delay are saved together.
func (h *Host) saveNews() {
	timer := time.NewTimer(saveAfter)
	timer.Stop()
	defer timer.Stop()
	for {
		select {
		case <-h.book.news:
		case <-h.ctx.Done():
			return
		}
		timer.Reset(saveAfter)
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

// tickPaths sends repeated probes while some path is in doubt.
func (h *Host) tickPaths() {
	timer := time.NewTimer(probeEvery)
	timer.Stop()
	defer timer.Stop()
	for {
		select {
		case <-h.packets.wake:
		case due := <-timer.C:
			now := time.Now()
			h.lag.TimerFired(now, due)
			if !h.packets.tick(now) {
				continue
			}
		case <-h.ctx.Done():
			return
		}
		timer.Reset(probeEvery / 2)
	}
}
