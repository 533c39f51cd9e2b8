package main

import (
	"context"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/filchsched/filch/node"
)

// A service is the service manager's side of a node: systemd, or none.
type serviceManager struct {
	wantsNotify   bool // the service manager wants reports of the node's state
	logsToJournal bool // what is printed is kept in a log
}

func detectServiceManager(getenv func(string) string) serviceManager {
	return serviceManager{wantsNotify: getenv("NOTIFY_SOCKET") != "", logsToJournal: getenv("JOURNAL_STREAM") != ""}
}

// isPresent reports whether a service manager started this process.
func (s serviceManager) isPresent() bool { return s.wantsNotify || s.logsToJournal }

// sendState sends a state to the service manager. That it cannot be reached is no reason to
// end a node.
func (s serviceManager) sendState(state string) {
	if s.wantsNotify {
		_, _ = daemon.SdNotify(false, state)
	}
}

// stopTimeoutExtension is how much more time a node that ends asks the service manager for, again and again. Without that a
// drain longer than TimeoutStopSec ends with SIGKILL, and the node's tasks with it.
const stopTimeoutExtension = 30 * time.Second

// notifyReady reports that the node is up, and starts the reports that follow.
func (s serviceManager) notifyReady(ctx context.Context, n *node.Node) {
	s.sendState(fmt.Sprintf("%s\nSTATUS=node %s", daemon.SdNotifyReady, n.ID()))
	if s.wantsNotify {
		go s.keepAlive(ctx, n)
	}
}

// keepAlive notifies the service manager that the node lives, as often as that asks for, and while the node
// ends, that this takes time. The sign of life comes from the node, not from a timer
// alone: a node that does not answer is restarted.
func (s serviceManager) keepAlive(ctx context.Context, n *node.Node) {
	var watchdog <-chan time.Time // never, if the service manager does not want to hear it
	if period, err := daemon.SdWatchdogEnabled(false); err == nil && period > 0 {
		tick := time.NewTicker(period / 2)
		defer tick.Stop()
		watchdog = tick.C
	}
	extendTicker := time.NewTicker(stopTimeoutExtension / 3)
	defer extendTicker.Stop()
	extend := func() { s.sendState(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", stopTimeoutExtension.Microseconds())) }
	shutdownStarted, isStopping := n.Ending(), false
	for {
		select {
		case <-n.Done():
			return
		case <-shutdownStarted:
			shutdownStarted, isStopping = nil, true
			extend()
		case <-extendTicker.C:
			if isStopping {
				extend()
			}
		case <-watchdog:
			if _, err := n.About(ctx); err == nil && (isStopping || len(n.Members()) > 0) {
				s.sendState(daemon.SdNotifyWatchdog)
			}
		}
	}
}

// notifyStopping notifies the service manager that the node ends.
func (s serviceManager) notifyStopping() { s.sendState(daemon.SdNotifyStopping) }
