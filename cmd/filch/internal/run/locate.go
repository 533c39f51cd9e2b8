package run

import (
	"sync/atomic"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// A located run tells its home which files its rows read, and which peers have them, so that rows go where their files are. A nil one does not.
type located struct {
	*carry.Locator
	home atomic.Pointer[session.Job] // that has the rows
}

func newLocated(f *carry.Folder) *located {
	l := new(located)
	l.Locator = f.Locate(func(all []core.Files) {
		if home := l.home.Load(); home != nil {
			_ = home.Reads(all) // a home that has ended is followed by another one, which gets all rows anew
		}
	})
	return l
}

// locate tells the home about a row that it is about to get. The caller has feeding.
func (p *post) locate(index uint64) {
	if p.client.run.spread == nil || p.client.run.spread.carried == nil || p.link == nil {
		return
	}
	p.client.mu.Lock()
	u := p.client.open[index]
	p.client.mu.Unlock()
	if u != nil {
		l := p.client.run.spread.carried.located
		if l.home.Swap(p.link) != p.link {
			l.Again()
		}
		l.Add(index, u.Columns)
	}
}

// unlocate forgets a row that has its outcome.
func (s *spread) unlocate(index uint64) {
	if s != nil && s.carried != nil {
		s.carried.located.Ended(index)
	}
}
