package run

import (
	"sync/atomic"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// A located run tells its home which files its rows read, and which peers have them, so that rows go where their files are. A nil one does not.
type fileLocator struct {
	*carry.Locator
	nodeJob atomic.Pointer[session.Job] // that has the rows
}

func newFileLocator(f *carry.Folder) *fileLocator {
	l := new(fileLocator)
	l.Locator = f.Locate(func(all []core.Files) {
		if home := l.nodeJob.Load(); home != nil {
			_ = home.Reads(all) // a home that has ended is followed by another one, which gets all rows anew
		}
	})
	return l
}

// announceRowFiles tells the home about a row that it is about to get. The caller has feeding.
func (h *homeSession) announceRowFiles(index uint64) {
	if h.client.run.distributor == nil || h.client.run.distributor.carry == nil || h.nodeJob == nil {
		return
	}
	h.client.mu.Lock()
	u := h.client.unfinished[index]
	h.client.mu.Unlock()
	if u != nil {
		l := h.client.run.distributor.carry.locator
		if l.nodeJob.Swap(h.nodeJob) != h.nodeJob {
			l.Again()
		}
		l.Add(index, u.Columns)
	}
}

// forgetRowFiles forgets a row that has its outcome.
func (d *distributor) forgetRowFiles(index uint64) {
	if d != nil && d.carry != nil {
		d.carry.locator.Ended(index)
	}
}
