package node

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"
	"runtime"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/steal/core"
)

// This file brings the Files in a result to the home of the call, before the result itself travels. So the outcome that the home records never refers to a file that only
// the other node has. While the home cannot be reached the function counts as running, and its files stay in the store.

// resultsProtocol carries, for one call:
//
//	node   uvarint job and index; uvarint count, then for each File its length and encoding
//	home   a byte resultWaits every few seconds while it fetches the files; at the end resultKept, or resultRefused and a text
const resultsProtocol protocol.ID = "/filch/results/1"

const (
	resultWaits   = 'w'
	resultKept    = 'k'
	resultRefused = 'r'
)

const (
	// homeTimeout is how long the home may say nothing, and homeHeartbeatInterval how often it does say something.
	homeTimeout           = 20 * time.Second
	homeHeartbeatInterval = 5 * time.Second

	// maxHomeRetryDelay is the longest pause between two tries to reach the home.
	maxHomeRetryDelay = 10 * time.Second

	// maxResultRefs bounds the encodings of the Files of one result, bytes.
	maxResultRefs = 64 << 20
)

// fileFinder finds the Files in values of these types; nil: they have none.
func fileFinder(types ...reflect.Type) *call.Finder {
	return call.NewFinder(reflect.TypeFor[File](), types...)
}

// refsIn returns what the Files in a value refer to.
func refsIn[T any](find *call.Finder, v T) (refs []*fileRef) {
	if find == nil {
		return nil // without making an interface of v
	}
	find.Each(v, func(f reflect.Value) {
		if r := (*fileRef)(f.Field(0).UnsafePointer()); r != nil {
			refs = append(refs, r)
		}
	})
	return refs
}

// A refusal is the home's reason why it does not keep the files of a result.
type refusal struct{ why string }

func (r *refusal) Error() string { return r.why }

// deliverToHome returns when the home of a running call has the Files of its result, or does not want them any more.
func (k *fileTable) deliverToHome(ctx context.Context, t *function.Task, refs []*fileRef) error {
	defer runtime.KeepAlive(refs) // the files go with them
	home, here := string(t.Piece.Job.Home), k.self
	var body []byte
	var own []*fileRef // copies, which nothing else refers to yet
	seen := make(map[pieces.Key]bool)
	for _, r := range refs {
		if r.from == home && home != here || seen[r.key] {
			continue
		}
		seen[r.key] = true
		b, err := File{r}.MarshalBinary()
		if err != nil {
			return err
		}
		body = append(binary.AppendUvarint(body, uint64(len(b))), b...)
		own = append(own, &fileRef{key: r.key, name: r.name, modified: r.modified, contents: r.contents, from: r.from})
	}
	switch {
	case len(seen) == 0:
		return nil
	case home == here:
		return k.retainDurableResult(ctx, t.Piece.Job, t.Index, own, func(r *fileRef) []pieces.Member { return k.transfers.SourcesOf(r.from) })
	}
	if len(body) > maxResultRefs {
		return fmt.Errorf("the result contains too many Files (their metadata takes %d bytes, and the limit is %d): return fewer files, or one archive", len(body), maxResultRefs)
	}
	id, err := peer.Decode(home)
	if err != nil {
		return err
	}
	head := binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(nil, t.Piece.Job.Seq), t.Index), uint64(len(seen)))
	ask := append(head, body...)
	err = again.Until(ctx, 100*time.Millisecond, maxHomeRetryDelay, func() (bool, error) {
		err := k.offerResult(ctx, id, ask)
		if no := new(refusal); err == nil || ctx.Err() != nil || errors.As(err, &no) {
			return true, err
		}
		k.log.Debug("result files are waiting to be sent to the home node", "home", home, "err", err)
		return false, nil
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// offerResult asks the home once. A *refusal is its last word.
func (k *fileTable) offerResult(ctx context.Context, home peer.ID, ask []byte) error {
	dialled, cancel := context.WithTimeout(ctx, control.MemberDialTimeout)
	s, err := k.wire.OpenStream(dialled, home, resultsProtocol)
	cancel()
	if err != nil {
		return err
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	_ = s.SetWriteDeadline(time.Now().Add(homeTimeout))
	if _, err := s.Write(ask); err != nil {
		return err
	}
	for {
		_ = s.SetReadDeadline(time.Now().Add(homeTimeout))
		var answer [1]byte
		if _, err := io.ReadFull(s, answer[:]); err != nil {
			return err
		}
		switch answer[0] {
		case resultKept:
			return nil
		case resultRefused:
			why, err := io.ReadAll(io.LimitReader(s, maxFileText))
			if err != nil {
				return err
			}
			return &refusal{task.Clip(string(why), maxFileText)}
		}
	}
}

// serveResults keeps the Files of results that other nodes bring, until ctx is done.
func (k *fileTable) serveResults(ctx context.Context) error {
	k.wire.HandleStreams(resultsProtocol, func(s gossip.Stream) {
		if err := k.handleResultStream(ctx, s); err != nil {
			s.Reset()
			return
		}
		s.Close()
	})
	<-ctx.Done()
	k.wire.HandleStreams(resultsProtocol, nil)
	return nil
}

// A fileKeeper is a call that waits for its outcome. It keeps the Files that are brought for its result, until it has that.
type fileKeeper interface{ keep([]*fileRef) }

func (k *fileTable) handleResultStream(ctx context.Context, s gossip.Stream) error {
	_ = s.SetReadDeadline(time.Now().Add(homeTimeout))
	job, index, refs, err := readResultFiles(bufio.NewReader(s))
	if err != nil {
		return err
	}
	_ = s.SetReadDeadline(time.Time{})
	ctx, cancel := context.WithCancel(ctx)
	over := make(chan struct{})
	go func() { // the other node says nothing more, so all that can come is its end
		defer close(over)
		_, _ = s.Read(make([]byte, 1))
		cancel()
	}()
	defer func() {
		cancel()
		_ = s.SetReadDeadline(time.Now())
		<-over
	}()
	fetched := make(chan error, 1)
	go func() {
		fetched <- k.fetchResultFiles(ctx, s.Peer().String(), core.JobID{Home: core.PeerID(k.self), Seq: job}, index, refs)
	}()
	beat := time.NewTicker(homeHeartbeatInterval)
	defer beat.Stop()
	for {
		answer := []byte{resultWaits}
		select {
		case <-beat.C:
		case err := <-fetched:
			if ctx.Err() != nil {
				return ctx.Err()
			}
			_ = s.SetWriteDeadline(time.Now().Add(homeTimeout))
			if answer[0] = resultKept; err != nil {
				answer = append([]byte{resultRefused}, task.Clip(err.Error(), maxFileText)...)
			}
			_, err = s.Write(answer)
			return err
		}
		_ = s.SetWriteDeadline(time.Now().Add(homeTimeout))
		if _, err := s.Write(answer); err != nil {
			cancel()
			<-fetched
			return err
		}
	}
}

// fetchResultFiles fetches the Files of a call that still waits.
func (k *fileTable) fetchResultFiles(ctx context.Context, from string, job core.JobID, index uint64, refs []*fileRef) error {
	members := func(r *fileRef) []pieces.Member { return k.transfers.MembersByID([]string{from, r.from}) }
	call, waits := k.table.WaitingCall(job, index).(fileKeeper)
	if !waits { // its outcome is there, or it is a durable one
		return k.retainDurableResult(ctx, job, index, refs, members)
	}
	if err := k.fetchAll(ctx, refs, members); err != nil {
		return err
	}
	call.keep(refs)
	return nil
}

var errResultFiles = errors.New("cannot read the files that a function returned")

func readResultFiles(r *bufio.Reader) (job, index uint64, refs []*fileRef, err error) {
	var count uint64
	for _, v := range []*uint64{&job, &index, &count} {
		if *v, err = binary.ReadUvarint(r); err != nil {
			return job, index, nil, err
		}
	}
	left := uint64(maxResultRefs)
	for range count {
		size, err := binary.ReadUvarint(r)
		if err != nil || size > left {
			return job, index, nil, errors.Join(err, errResultFiles)
		}
		left -= size
		b, err := io.ReadAll(io.LimitReader(r, int64(size)))
		if err != nil || uint64(len(b)) < size {
			return job, index, nil, errors.Join(err, errResultFiles)
		}
		var f File
		if err := f.UnmarshalBinary(b); err != nil || f.ref == nil {
			return job, index, nil, errors.Join(err, errResultFiles)
		}
		refs = append(refs, f.ref)
	}
	return job, index, refs, nil
}
