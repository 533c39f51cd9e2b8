package carry

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// A room is the free space of the disk with the sandboxes. Before a command starts, that for its inputs and results is reserved, as far as they are known. So of two
// commands that do not fit one starts, and the other waits or goes elsewhere (Sandboxes.reserve). Its methods may be called concurrently.
type room struct {
	disk func(dir string) (total, free int64, err error) // bytes
	dir  string

	mu       sync.Mutex         // guards the rest
	reserved int64              // bytes
	running  int                // commands that have reserved some
	made     map[folderID]int64 // what the largest results of a command in this folder took, bytes
}

// An input is what a command will fetch.
type inputs struct {
	room *room
	left int64                 // bytes that are reserved; guarded by room.mu
	here map[string]view.Entry // files that are in the sandbox, as they were fetched; guarded by room.mu
	data map[view.Entry]int64  // bytes without the holes, of files that measure has asked for; guarded by room.mu
}

const (
	// firstResults is how much room the results of a command get when no command of its folder has ended here, bytes.
	firstResults = 16 << 20
	// moreResults is how much larger they may be than the largest so far.
	moreResults = 1 << 20
)

// A shortage says that there is no room for a command.
type shortage struct {
	need, have int64  // bytes
	at         string // the disk
	others     bool   // commands run here, and leave room when they end
}

func (s *shortage) Error() string {
	return fmt.Sprintf("the files and results need about %d MB, but %s has only %d MB free", (s.need+1e6-1)/1e6, s.at, s.have/1e6)
}

// reserve takes room for the missing ones of these files, and for the results of a command in folder. release gives back what was not needed. Without room the
// error is a *shortage. How large the results will be is a guess. With tight a command that is the only one here starts if its files fit, and has all that is free.
func (i *inputs) reserve(dir string, folder folderID, files map[string]view.Entry, tight bool) (release func(), err error) {
	r := i.room
	r.mu.Lock()
	defer r.mu.Unlock()
	missing := int64(0)
	for path, e := range files {
		if i.here[path] != e {
			missing += i.takes(&e)
		}
	}
	results := int64(firstResults)
	if made, ok := r.made[folder]; ok {
		results = 2*made + moreResults // in the sandbox, and on their way home
	}
	if have, err := r.spare(dir); err == nil && have < missing+results {
		others := r.running > 0
		if tight && !others {
			results = max(moreResults, have-missing)
		}
		if need := missing + results; have < need {
			return nil, &shortage{need, max(0, have), dir, others}
		}
	}
	need := missing + results
	i.left = missing
	r.reserved += need
	r.running++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i.took(i.left)
		r.reserved -= results
		r.running--
	}, nil
}

// takes returns how much room a file needs. The caller has room.mu.
func (i *inputs) takes(e *view.Entry) int64 {
	if n, ok := i.data[*e]; ok {
		return n
	}
	return e.Size
}

// measure finds out how much room these files need of which the home says that they may have holes. The home reads them for that, as it does when they are fetched.
func (b *box) measure(ctx context.Context, files map[string]view.Entry) {
	if len(files) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, homePatience) // later the home knows it
	defer cancel()
	data := make(map[view.Entry]int64)
	for _, more := range b.source.stock.listed(b.source.folder).entries {
		e, ok := files[more.Path]
		if !ok || more.Mode != leftOut || more.Size == 0 {
			continue
		}
		there := e
		there.MTime += b.source.ahead
		is, known := b.source.recall(&there)
		if !known {
			_, _ = b.source.describe(ctx, &there, "", func(_ []string, i int, h store.Hash) { is.Pieces = append(is.Pieces[:i], h) }) // after an error some are missing
		}
		data[e] = e.Size
		for _, h := range is.Pieces {
			if h == store.ZeroPiece() {
				data[e] -= store.PieceSize
			}
		}
	}
	b.inputs.room.mu.Lock()
	defer b.inputs.room.mu.Unlock()
	b.inputs.data = data
}

// learn notes how many bytes the results of a command take.
func (r *room) learn(folder folderID, size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.made == nil {
		r.made = make(map[folderID]int64)
	}
	for other := range r.made {
		if _, ok := r.made[folder]; ok || len(r.made) < maxLists {
			break
		}
		delete(r.made, other)
	}
	r.made[folder] = max(r.made[folder], size)
}

// isScarce reports whether files that a command has not asked for could take the room of others.
func (r *room) isScarce() bool {
	if r.disk == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	have, err := r.spare(r.dir)
	return err == nil && have < firstResults
}

// spare returns how many bytes are free and not reserved. The caller has mu.
func (r *room) spare(dir string) (int64, error) {
	_, free, err := r.disk(dir)
	return free - r.reserved, err
}

// Later says that a command has no outcome, since others take the room that it needs, or a file of the home has changed. It may start here later, and on
// another node now.
type Later struct{ why error }

func (l *Later) Error() string { return l.why.Error() }

// waitForRoom is the error of a command that others leave no room.
func waitForRoom(why error) *Later { return &Later{fmt.Errorf("%s: %w", core.NoRoom, why)} }

const (
	// roomPatience is how long a command waits for room before another node gets it, and noPatience how long if no command here takes the room.
	roomPatience, noPatience = 2 * time.Second, 200 * time.Millisecond
	// roomFirst and roomMax are the pauses between two looks at the disk.
	roomFirst, roomMax = 10 * time.Millisecond, 200 * time.Millisecond
)

// reserve reserves room for a command in b. If there is none it removes sandboxes that no command uses, and waits for a while. Then the error is a *Later, or a *proc.Failure if
// no command here takes the room, and the files alone do not fit.
func (s *Sandboxes) reserve(ctx context.Context, b *box, files map[string]view.Entry) (release func(), err error) {
	begun, measured := time.Now(), false
	for pause := roomFirst; ; pause = min(2*pause, roomMax) {
		waited := time.Since(begun)
		release, err = b.inputs.reserve(s.directory(), b.source.folder, files, waited >= noPatience)
		short, ok := err.(*shortage)
		if ok {
			short.at = s.disk()
		}
		switch {
		case !ok:
			return release, err
		case !measured:
			b.measure(ctx, files)
			measured = true
			continue
		case s.dropIdle():
			continue
		case short.others && waited >= roomPatience:
			return nil, waitForRoom(err)
		case !short.others && waited >= noPatience:
			return nil, &proc.Failure{Op: core.NoRoom, Err: err}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, waitForRoom(err)
		}
	}
}

// dropIdle removes the sandbox that waits for a command for the longest time, or else such a scene; false: there is none.
func (s *Sandboxes) dropIdle() bool {
	s.mu.Lock()
	i := slices.IndexFunc(s.idle, func(b *box) bool { return b.since.Stop() })
	if i < 0 {
		scenes := slices.Clone(s.scenes)
		k := slices.IndexFunc(scenes, func(c *scene) bool { return c.users == 0 && c.since.Stop() })
		s.mu.Unlock()
		if k >= 0 {
			s.closeScene(scenes[k])
		}
		return k >= 0
	}
	b := s.idle[i]
	s.idle = slices.Delete(s.idle, i, i+1)
	s.mu.Unlock()
	s.drop(b)
	return true
}

// watchDisk begins to look at the disk with the sandboxes. The caller has mu, and has made room.
func (s *Sandboxes) watchDisk() {
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	if s.room.dir = s.dir; s.room.disk == nil {
		s.room.disk = store.DiskOf
	}
}

// isFull reports whether an error says that a disk has no room, or none for this user.
func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// disk names the disk with the sandboxes in messages.
func (s *Sandboxes) disk() string {
	return fmt.Sprintf("the disk of node %s that holds %s", s.Name, s.directory())
}

// took notes that bytes which were reserved are on the disk, or not needed. The caller has room.mu.
func (i *inputs) took(n int64) {
	n = min(n, i.left)
	i.left -= n
	i.room.reserved -= n
}

// has notes that a file is in the sandbox.
func (i *inputs) has(e *view.Entry) {
	i.room.mu.Lock()
	defer i.room.mu.Unlock()
	i.took(i.takes(e))
	if i.here == nil {
		i.here = make(map[string]view.Entry)
	}
	i.here[e.Path] = *e
}

// isHere reports whether a file is in the sandbox.
func (i *inputs) isHere(e *view.Entry) bool {
	i.room.mu.Lock()
	defer i.room.mu.Unlock()
	return i.here[e.Path] == *e
}

// known returns the files that a command will probably open: those that its words name, and those that the last one in this sandbox has opened.
func (b *box) known(c *proc.Command, at Place) map[string]view.Entry {
	files := make(map[string]view.Entry)
	add := func(path string) {
		if e, ok := b.planted(path); ok && e.Mode.IsRegular() {
			files[e.Path] = e
		}
	}
	for _, path := range b.opened {
		add(path)
	}
	for _, text := range append([]string{c.Shell}, c.Argv...) {
		for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(" \t\n'\"=;|&<>()", r) }) {
			if !filepath.IsAbs(word) {
				word = filepath.Join(at.Path, at.Dir, word)
			}
			if within, err := filepath.Rel(at.Path, word); err == nil {
				add(filepath.ToSlash(within))
			}
		}
	}
	return files
}
