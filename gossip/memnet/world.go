// Package memnet is a network in memory: a transport.Network for each of many nodes in
// one process, with latency, loss, cuts in one direction or both, crashes, and counts of
// every byte of payload sent and received.
//
// It has no goroutines of its own and waits on nothing but timers, channels and contexts,
// so it runs in a testing/synctest bubble, where hours pass in seconds. Outside of one it
// runs in real time.
//
// # What it models
//
// A packet arrives after the latency of its path, or never: if it is lost, if the path is
// cut when it is sent or when it arrives, or if the receiver has crashed or closed.
//
// A stream delivers in order, after the latency; lost bytes are late by a
// retransmission time instead (200 ms, or 1 s when it is opened). Where a path is cut the bytes are lost, and the stream
// is dead from then on, without an error: reads wait for their deadline. Opening a stream
// takes a round trip; towards a crashed or cut off node it takes until the context is
// done, towards a closed one it fails after a round trip. There is no bandwidth: bytes
// are counted, not delayed.
//
// The first stream between two nodes needs a handshake, which may cost both of them CPU time and so delay their packets:
// see SetHandshakeCost.
//
// Crash is a loss of power: no peer is notified. Close is the end of a process on a
// running machine: streams are reset.
//
// Counts are payload as the caller passes it; the headers of UDP, QUIC or TLS
// are not included.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package memnet

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// World is a network of nodes. It may be used concurrently.
type World struct {
	mu      sync.RWMutex
	nodes   map[peer.ID]*Node
	cuts    map[path]bool
	loss    float64
	latency func(from, to peer.ID) time.Duration
	tap     func(from, to peer.ID, kind byte, b []byte)

	handshakeCost time.Duration

	diceMu sync.Mutex // a leaf; mu may be held
	dice   *rand.Rand
}

type path struct{ from, to peer.ID }

// New makes a World without latency, loss or nodes. The seed determines which packets are lost.
func New(seed uint64) *World {
	return &World{
		nodes:   make(map[peer.ID]*Node),
		cuts:    make(map[path]bool),
		latency: func(peer.ID, peer.ID) time.Duration { return 0 },
		dice:    rand.New(rand.NewPCG(seed, 0x6d656d6e6574)),
	}
}

// SetLatency sets how long a packet takes in one direction. f may be called concurrently.
func (w *World) SetLatency(f func(from, to peer.ID) time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latency = f
}

// SetLoss sets the share of packets that get lost, 0 to 1.
func (w *World) SetLoss(share float64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.loss = share
}

// Tap registers f for every packet that is sent, as an observer on the wire would see it; nil
// removes it. f may be called concurrently and may keep b, but not change it.
func (w *World) Tap(f func(from, to peer.ID, kind byte, b []byte)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tap = f
}

// tapped passes a packet to the observer.
func (w *World) tapped(from, to peer.ID, kind byte, b []byte) {
	w.mu.RLock()
	f := w.tap
	w.mu.RUnlock()
	if f != nil {
		f(from, to, kind, b)
	}
}

// Cut blocks everything from one node to another, in that direction only.
func (w *World) Cut(from, to peer.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cuts[path{from, to}] = true
}

// Partition cuts every path, both ways, between nodes of a and nodes of b.
func (w *World) Partition(a, b []peer.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range a {
		for _, y := range b {
			w.cuts[path{x, y}] = true
			w.cuts[path{y, x}] = true
		}
	}
}

// Heal removes all cuts. Streams that ran into one stay dead.
func (w *World) Heal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.cuts)
}

// Node makes a node with this identity and attaches it, in place of one that crashed or
// was closed before.
func (w *World) Node(id peer.ID) *Node {
	n := newNode(w, id)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[id] = n
	return n
}

// peer returns the node that has an ID at present, or nil.
func (w *World) peer(id peer.ID) *Node {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.nodes[id]
}

// open reports whether the path is open, and its latency.
func (w *World) open(from, to peer.ID) (time.Duration, bool) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.latency(from, to), !w.cuts[path{from, to}]
}

// lost decides at random whether a packet is lost.
func (w *World) lost() bool {
	w.mu.RLock()
	loss := w.loss
	w.mu.RUnlock()
	if loss == 0 {
		return false
	}
	w.diceMu.Lock()
	defer w.diceMu.Unlock()
	return w.dice.Float64() < loss
}
