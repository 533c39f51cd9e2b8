package run

import (
	"fmt"
	"sync"
	"time"
)

// deliveries are the programs of this machine that other nodes fetch since they do not have them. The user hears of a node that takes long. Its methods may be called concurrently.
type deliveries struct {
	notify func(line string)

	mu sync.Mutex
	to map[string]*delivery // by the name of the node
}

// A delivery is what a node has fetched so far.
type delivery struct {
	bytes       int
	since, last time.Time // when it began to fetch one after the other, and when the last part was sent
	told        bool
}

const (
	// longDelivery is after what time the user is told.
	longDelivery = 3 * time.Second
	// deliveryPause is how long a node asks for no part before it begins anew.
	deliveryPause = 2 * time.Second
)

// sent takes in that a part of a program went to a node from a time until now, and tells the user once if all of them take long.
func (p *deliveries) sent(node string, bytes int, from, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.to == nil {
		p.to = make(map[string]*delivery)
	}
	d := p.to[node]
	if d == nil {
		d = new(delivery)
		p.to[node] = d
	}
	if from.Sub(d.last) > deliveryPause {
		d.since = from
	}
	d.last = now
	if d.bytes += bytes; !d.told && now.Sub(d.since) >= longDelivery && d.bytes >= 1e6 {
		d.told = true
		p.notify(fmt.Sprintf("%s is downloading programs from this machine: %d MB so far", node, d.bytes/1e6))
	}
}
