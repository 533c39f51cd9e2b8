package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// This file connects nodes that run commands with the files of these (package carry). The folder of a run is served by the run itself, which has its user's
// rights. It keeps a connection to its node ready, and the node passes the next peer's stream on to it.

// filesProtocol carries questions about a folder. A stream begins with the folder's key.
const filesProtocol protocol.ID = "/filch/files/1"

const (
	// handoverTimeout is how long a run may take to be ready for the next stream.
	handoverTimeout = 5 * time.Second
	// keyReadTimeout is how long a peer or run may take to say its key.
	keyReadTimeout = 5 * time.Second
)

// handoverTable pass streams of peers to the runs whose folders they are about.
type handoverTable struct {
	mu    sync.Mutex
	byKey map[carry.Key]*handover

	traffic byteCounters
}

type handover struct {
	streams chan io.ReadWriteCloser
	refs    int // that wait at it; guarded by handovers.mu
}

// acquire returns the place of a key. The caller leaves it.
func (h *handoverTable) acquire(key carry.Key) (x *handover, leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byKey == nil {
		h.byKey = make(map[carry.Key]*handover)
	}
	if x = h.byKey[key]; x == nil {
		x = &handover{streams: make(chan io.ReadWriteCloser)}
		h.byKey[key] = x
	}
	x.refs++
	return x, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if x.refs--; x.refs == 0 {
			delete(h.byKey, key)
		}
	}
}

// HandOver serves a connection of a run that has files for peers: it waits for one peer, and passes on what both say. It closes the connection.
func (t *Transfers) HandOver(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var key carry.Key
	_ = conn.SetReadDeadline(time.Now().Add(keyReadTimeout))
	if _, err := io.ReadFull(conn, key[:]); err != nil {
		return err
	}
	_ = conn.SetReadDeadline(time.Time{})
	at, leave := t.handovers.acquire(key)
	gone := make(chan error, 1)
	go func() { // the run answers only, so all that can come is its end
		_, err := conn.Read(make([]byte, 1))
		gone <- err
	}()
	select {
	case s := <-at.streams:
		leave()
		defer s.Close()
		_ = conn.SetReadDeadline(time.Now())
		if err := <-gone; !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		_ = conn.SetReadDeadline(time.Time{})
		proxy(conn, s)
		return nil
	case err := <-gone:
		leave()
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return err
	}
}

// proxy passes on what two sides say until one of them has ended.
func proxy(a, b io.ReadWriteCloser) {
	done := make(chan struct{}, 2)
	for _, way := range [][2]io.ReadWriteCloser{{a, b}, {b, a}} {
		go func() {
			_, _ = io.Copy(way[0], way[1])
			done <- struct{}{}
		}()
	}
	<-done
	a.Close()
	b.Close()
	<-done
}

// Serve answers members that ask for the folders of jobs and runs, or for pieces of files, until ctx is done.
func (t *Transfers) Serve(ctx context.Context) error {
	t.node.Network.HandleStreams(piecesProtocol, t.Pieces.Serve)
	defer t.node.Network.HandleStreams(piecesProtocol, nil)
	t.node.Network.HandleStreams(filesProtocol, func(s gossip.Stream) {
		var key carry.Key
		_ = s.SetReadDeadline(time.Now().Add(keyReadTimeout))
		if _, err := io.ReadFull(s, key[:]); err != nil {
			s.Reset()
			return
		}
		_ = s.SetReadDeadline(time.Time{})
		files := t.meteredStream(s)
		if folder := t.node.Folder(key); folder != nil {
			_ = folder.Serve(files) // until the peer has all, or the job has ended
			files.Close()
			return
		}
		at, leave := t.handovers.acquire(key)
		defer leave()
		late := time.NewTimer(handoverTimeout)
		defer late.Stop()
		select {
		case at.streams <- files:
		case <-late.C:
			s.Reset()
		case <-ctx.Done():
			s.Reset()
		}
	})
	<-ctx.Done()
	t.node.Network.HandleStreams(filesProtocol, nil)
	return nil
}

// A filesStream ends both ways with Close, and is counted.
type filesStream struct {
	gossip.Stream
	traffic *byteCounters
	meter   *speedMeter // nil: the peer sends the files
}

// byteCounters counts what was sent and received about files.
type byteCounters struct{ in, out atomic.Uint64 }

// meteredStream is for a stream on which a peer asks for files.
func (t *Transfers) meteredStream(s gossip.Stream) filesStream {
	to := core.PeerID(s.Peer().String())
	return filesStream{s, &t.handovers.traffic, &speedMeter{report: func(bytes int64, took time.Duration) {
		_ = t.node.Tell(core.Moved{Peer: to, Bytes: bytes, Took: took}) // which fails when the node ends
	}}}
}

func (s filesStream) Close() error {
	if s.meter != nil {
		s.meter.flush()
	}
	return s.Reset()
}

func (s filesStream) Read(b []byte) (int, error) {
	size, err := s.Stream.Read(b)
	s.traffic.in.Add(uint64(size))
	return size, err
}

func (s filesStream) Write(b []byte) (int, error) {
	from := time.Now()
	size, err := s.Stream.Write(b)
	s.traffic.out.Add(uint64(size))
	if s.meter != nil {
		s.meter.recordWrite(size, from, time.Now())
	}
	return size, err
}

// dialFiles opens a stream to the folder of a key.
func (t *Transfers) dialFiles(ctx context.Context, home string, key carry.Key) (io.ReadWriteCloser, error) {
	if home == t.node.ID { // a job of its own with files of another machine
		return t.dialLocalFiles(key)
	}
	if t.node.Network == nil {
		return nil, apierr.ErrStandalone
	}
	id, err := peer.Decode(home)
	if err != nil {
		return nil, fmt.Errorf("invalid home node ID %q: %w", task.Clip(home, 60), err)
	}
	s, err := t.node.Network.OpenStream(ctx, id, filesProtocol)
	if err != nil {
		return nil, err
	}
	if _, err := s.Write(key[:]); err != nil {
		s.Reset()
		return nil, err
	}
	return filesStream{Stream: s, traffic: &t.handovers.traffic}, nil
}

// dialLocalFiles is dialFiles for a folder of this node.
func (t *Transfers) dialLocalFiles(key carry.Key) (io.ReadWriteCloser, error) {
	folder := t.node.Folder(key)
	if folder == nil {
		return nil, errors.New("this node no longer has the job's files")
	}
	here, there := net.Pipe()
	t.localServers.Go(func() {
		_ = folder.Serve(there) // until commands, or those that may follow, need no more
		there.Close()
	})
	return here, nil
}

// fetchFromNearby is for carry.Sandboxes.
func (t *Transfers) fetchFromNearby(ctx context.Context, home string, key carry.Key, f store.File, others []string) {
	if t.node.Network == nil {
		return
	}
	at := make(map[string]gossip.Member)
	for _, m := range t.node.Distances() {
		at[m.ID.String()] = m
	}
	near := slices.DeleteFunc(slices.Clone(others), func(id string) bool {
		m, ok := at[id]
		return !ok || m.State != gossipcore.Alive || isFarther(m, at[home]) || !t.reachability.Can(ctx, id, func() error {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			s, err := t.dialPieces(ctx, id)
			if err == nil {
				s.Reset() // it has not noticed the stream yet
			}
			return err
		})
	})
	if pin, err := t.fetchFile(ctx, pieces.Key(key), f, near); err == nil { // else a part of it is here now
		pin.Release()
	}
}

// A Reachability knows members that take no stream from here: two of them behind address translation have no way to each other. The home sends a file at once that such a
// member has, too. The zero value is ready, and safe for concurrent use.
type Reachability struct {
	mu       sync.Mutex
	failedAt map[string]time.Time // since when
}

const (
	// probeTimeout is how long a member may take to accept a stream before the home is asked instead.
	probeTimeout = 2 * time.Second
	// probeRetryDelay is after what time such a member is tried again.
	probeRetryDelay = time.Minute
)

// Can reports whether open, which opens a stream to a member, has no error. Of a member that had one a short time ago it does not call open. An error after the end of
// ctx, which is that of open, says nothing of the member.
func (r *Reachability) Can(ctx context.Context, member string, open func() error) bool {
	if r.Failed(member) {
		return false
	}
	err := open()
	if ctx.Err() != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if delete(r.failedAt, member); err == nil {
		return true
	}
	if r.failedAt == nil {
		r.failedAt = make(map[string]time.Time)
	}
	r.failedAt[member] = time.Now()
	return false
}

// Failed reports whether a member had an error a short time ago.
func (r *Reachability) Failed(member string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	since, failed := r.failedAt[member]
	return failed && time.Since(since) < probeRetryDelay
}

// isFarther reports whether bytes take a longer way from a than from b. Two that are about as far away share the work. Round trips differ by
// milliseconds on busy machines, and so do the levels that rest on them alone.
func isFarther(a, b gossip.Member) bool {
	if a.Level == b.Level || a.Reason == gossipcore.ByRTT && b.Reason == gossipcore.ByRTT {
		return a.Level >= max(b.Level, gossipcore.LevelZone) && a.RTT > 2*b.RTT+gossipcore.ZoneRTT
	}
	return a.Level > b.Level
}

// NewSandboxes returns where commands run that have the files of other nodes: below the temporary directory, or, if its file system is not fit for
// that, in the data directory.
func (t *Transfers) NewSandboxes() *carry.Sandboxes {
	s := &carry.Sandboxes{Self: t.node.ID, Name: t.node.Name, Dial: t.dialFiles, Store: t.node.OpenStore, Near: t.fetchFromNearby, Notice: func(what string, why error) {
		t.node.Log.Info(what, "why", why)
	}, Rooms: []func() (string, func(), error){command.Scratch}}
	if dir := t.node.Dir; dir != "" {
		s.Rooms = append(s.Rooms, func() (string, func(), error) {
			dir := filepath.Join(dir, dirCarried)
			remove := func() { os.RemoveAll(dir) }
			remove() // what a process left that was killed
			return dir, remove, os.Mkdir(dir, 0o700)
		})
	}
	return s
}

// dirCarried is a directory in the data directory.
const dirCarried = "carried"
