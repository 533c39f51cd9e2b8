package sim

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// Files are what the tasks of loads read: task i the file i modulo their number. They lie at the loads' home, and a node that runs a task fetches its file
// first, over the home's line, and keeps it. The home hears of it as a real one does, unless it is to place tasks without this knowledge.
type inputFiles struct {
	fileSize      int64 // bytes
	hideLocations bool
	holders       [][]core.PeerID // by file
	linkFreeAt    time.Duration   // when the home's line can take the next one
	bytesSent     int64
}

func newInputFiles(n int, each int64, blind bool) *inputFiles {
	return &inputFiles{fileSize: each, hideLocations: blind, holders: make([][]core.PeerID, n)}
}

// fetchInputs returns how long the tasks of a span wait for their files at a node.
func (p *scaleWorld) fetchInputs(l *workload, n int32, s core.Span, at time.Duration) (wait time.Duration) {
	f := l.files
	if f == nil || n == l.home {
		return 0
	}
	id, home := p.nodes[n].id, &p.nodes[l.home]
	for i := s.Lo; i < s.Hi; i++ {
		k := int(i) % len(f.holders)
		if slices.Contains(f.holders[k], id) {
			continue
		}
		f.holders[k] = append(f.holders[k], id)
		f.bytesSent += f.fileSize
		takes := time.Duration(f.fileSize) * timePerByte
		f.linkFreeAt = max(f.linkFreeAt, at) + takes
		wait = max(wait, f.linkFreeAt+2*latency[p.level(n, l.home)]-at)
		p.enqueue(home, l.home, inboxItem{frame: -1, ev: core.Moved{Peer: id, Bytes: f.fileSize, Took: takes}})
		if !f.hideLocations {
			p.enqueue(home, l.home, inboxItem{frame: -1, ev: core.Inputs{Job: l.job, Files: f.describeFile(l.n, k)}})
		}
	}
	return wait
}

// describeFile describes to the home what those of n tasks read that read a file.
func (f *inputFiles) describeFile(n uint64, k int) (all []core.Files) {
	for i := uint64(k); i < n; i += uint64(len(f.holders)) {
		all = append(all, core.Files{Span: core.Span{Lo: i, Hi: i + 1}, Bytes: f.fileSize, At: slices.Clone(f.holders[k])})
	}
	return all
}

// describeAll is the same for every file. nil has none.
func (f *inputFiles) describeAll(n uint64) (all []core.Files) {
	if f != nil && !f.hideLocations {
		for k := range f.holders {
			all = append(all, f.describeFile(n, k)...)
		}
	}
	return all
}
