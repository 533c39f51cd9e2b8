package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/steal/core"
)

// pressureInterval is how often a node looks whether memory is short. A Pressure expects about a second.
const pressureInterval = time.Second

// followMemory reports to stealing that memory is short, while tasks run here or have lately (steal/core/pressure.go). short is that of a proc.Pressure, but for
// tests.
func (w *work) followMemory(ctx context.Context, n *Node, short func(now time.Duration) bool) error {
	pause := time.NewTimer(pressureInterval)
	defer pause.Stop()
	for was := false; ; {
		woken := w.exec.NextStart()
		if !was && w.exec.BusyCores() == 0 {
			select { // without a timer: an idle node sleeps
			case <-ctx.Done():
				return nil
			case <-woken:
			}
		}
		pause.Reset(pressureInterval)
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		if !was && w.exec.BusyCores() == 0 {
			continue
		}
		is := short(proc.Clock())
		if is && !was {
			n.log.Warn("this machine is low on memory: until memory is freed, the node takes no tasks from other nodes; commands submitted with \"--yield requeue\" are stopped and queued again")
		}
		if was = is; is && w.driver.Tell(core.Scarce{}) != nil {
			return nil // it has ended, and so will the node
		}
	}
}
