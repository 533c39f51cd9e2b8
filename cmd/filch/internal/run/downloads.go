package run

import (
	"fmt"
	"sync"
	"time"
)

// downloadTracker are the programs of this machine that other nodes fetch since they do not have them. The user hears of a node that takes long. Its methods may be called concurrently.
type downloadTracker struct {
	notify func(line string)

	mu     sync.Mutex
	byNode map[string]*download // by the name of the node
}

// A delivery is what a node has fetched so far.
type download struct {
	bytes                   int
	burstStart, lastChunkAt time.Time // when it began to fetch one after the other, and when the last part was sent
	notified                bool
}

const (
	// downloadNoticeDelay is after what time the user is told.
	downloadNoticeDelay = 3 * time.Second
	// maxDownloadGap is how long a node asks for no part before it begins anew.
	maxDownloadGap = 2 * time.Second
)

// recordChunk takes in that a part of a program went to a node from a time until now, and tells the user once if all of them take long.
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
