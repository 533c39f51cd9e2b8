package run

import (
	"sync/atomic"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// A fileLocator tells the run's home which files each row reads and which peers have cached them, so that the home can
// send rows to the peers that have their files.
type fileLocator struct {
	*carry.Locator
	nodeJob atomic.Pointer[session.Job] // the job that currently receives the rows
}

func newFileLocator(f *carry.Folder) *fileLocator {
	l := new(fileLocator)
	l.Locator = f.Locate(func(all []core.Files) {
		if home := l.nodeJob.Load(); home != nil {
			_ = home.Reads(all) // if this home has stopped, its successor gets all rows again
		}
	})
	return l
}

// announceRowFiles registers the files of a row just before the row is added to the session's job. The caller must hold
// feedMu.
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

// forgetRowFiles removes a finished row from the fileLocator. It is safe to call on nil.
func (d *distributor) forgetRowFiles(index uint64) {
	if d != nil && d.carry != nil {
		d.carry.locator.Ended(index)
	}
}
