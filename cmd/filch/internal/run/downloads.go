package run

import (
	"fmt"
	"sync"
	"time"
)

// A downloadTracker tracks the programs that other nodes download from this machine because they lack them, and tells
// the user when a node's downloads take long. It is safe for concurrent use.
type downloadTracker struct {
	notify func(line string)

	mu     sync.Mutex
	byNode map[string]*download // keyed by node name
}

// A download summarises the program data that one node has fetched so far.
type download struct {
	bytes                   int
	burstStart, lastChunkAt time.Time // start of the current burst of chunks, and end of the latest chunk
	notified                bool
}

const (
	// downloadNoticeDelay is how long a burst of downloads must last before the user is notified.
	downloadNoticeDelay = 3 * time.Second
	// maxDownloadGap is the longest pause between two chunks of the same burst.
	maxDownloadGap = 2 * time.Second
)

// recordChunk records that a chunk of a program was sent to node between the times from and now. It notifies the user,
// once per node, when a burst has lasted downloadNoticeDelay and the node has received at least 1 MB.
func (t *downloadTracker) recordChunk(node string, bytes int, from, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byNode == nil {
		t.byNode = make(map[string]*download)
	}
	d := t.byNode[node]
	if d == nil {
		d = new(download)
		t.byNode[node] = d
	}
	if from.Sub(d.lastChunkAt) > maxDownloadGap {
		d.burstStart = from
	}
	d.lastChunkAt = now
	if d.bytes += bytes; !d.notified && now.Sub(d.burstStart) >= downloadNoticeDelay && d.bytes >= 1e6 {
		d.notified = true
		t.notify(fmt.Sprintf("%s is downloading programs from this machine: %d MB so far", node, d.bytes/1e6))
	}
}
