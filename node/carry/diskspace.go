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
type diskSpace struct {
	statDisk func(dir string) (total, free int64, err error) // bytes
	dir      string

	mu            sync.Mutex         // guards the rest
	reserved      int64              // bytes
	running       int                // commands that have reserved some
	maxResultSize map[folderID]int64 // what the largest results of a command in this folder took, bytes
}

// An input is what a command will fetch.
type inputSpace struct {
	space     *diskSpace
	reserved  int64                 // bytes that are reserved; guarded by room.mu
	fetched   map[string]view.Entry // files that are in the sandbox, as they were fetched; guarded by room.mu
	dataBytes map[view.Entry]int64  // bytes without the holes, of files that measure has asked for; guarded by room.mu
}

const (
	// defaultResultSpace is how much room the results of a command get when no command of its folder has ended here, bytes.
	defaultResultSpace = 16 << 20
	// resultSpaceMargin is how much larger they may be than the largest so far.
	resultSpaceMargin = 1 << 20
)

// A shortage says that there is no room for a command.
type noSpaceError struct {
	need, have    int64  // bytes
	disk          string // the disk
	othersRunning bool   // commands run here, and leave room when they end
}

func (s *noSpaceError) Error() string {
	return fmt.Sprintf("the files and results need about %d MB, but %s has only %d MB free", (s.need+1e6-1)/1e6, s.disk, s.have/1e6)
}

// reserve takes room for the missing ones of these files, and for the results of a command in folder. release gives back what was not needed. Without room the
// error is a *shortage. How large the results will be is a guess. With tight a command that is the only one here starts if its files fit, and has all that is free.
func (i *inputSpace) reserve(dir string, folder folderID, files map[string]view.Entry, tight bool) (release func(), err error) {
	r := i.space
	r.mu.Lock()
	defer r.mu.Unlock()
	missing := int64(0)
	for path, e := range files {
		if i.fetched[path] != e {
			missing += i.spaceFor(&e)
		}
	}
	results := int64(defaultResultSpace)
	if made, ok := r.maxResultSize[folder]; ok {
		results = 2*made + resultSpaceMargin // in the sandbox, and on their way home
	}
	if have, err := r.available(dir); err == nil && have < missing+results {
		others := r.running > 0
		if tight && !others {
			results = max(resultSpaceMargin, have-missing)
		}
		if need := missing + results; have < need {
			return nil, &noSpaceError{need, max(0, have), dir, others}
		}
	}
	need := missing + results
	i.reserved = missing
	r.reserved += need
	r.running++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i.unreserve(i.reserved)
		r.reserved -= results
		r.running--
	}, nil
}

// spaceFor returns how much room a file needs. The caller has room.mu.
func (i *inputSpace) spaceFor(e *view.Entry) int64 {
	if n, ok := i.dataBytes[*e]; ok {
		return n
	}
	return e.Size
}

// measureSparseFiles finds out how much room these files need of which the home says that they may have holes. The home reads them for that, as it does when they are fetched.
func (b *pooledSandbox) measureSparseFiles(ctx context.Context, files map[string]view.Entry) {
	if len(files) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, homeTimeout) // later the home knows it
	defer cancel()
	data := make(map[view.Entry]int64)
	for _, more := range b.client.cache.lastListing(b.client.folder).entries {
		e, ok := files[more.Path]
		if !ok || more.Mode != modeOmitted || more.Size == 0 {
			continue
		}
		there := e
		there.MTime += b.client.clockOffset
		is, known := b.client.knownHashes(&there)
		if !known {
			_, _ = b.client.askPieceHashes(ctx, &there, "", func(_ []string, i int, h store.Hash) { is.Pieces = append(is.Pieces[:i], h) }) // after an error some are missing
		}
		data[e] = e.Size
		for _, h := range is.Pieces {
			if h == store.ZeroPiece() {
				data[e] -= store.PieceSize
			}
		}
	}
	b.inputs.space.mu.Lock()
	defer b.inputs.space.mu.Unlock()
	b.inputs.dataBytes = data
}

// noteResultSize notes how many bytes the results of a command take.
func (r *diskSpace) noteResultSize(folder folderID, size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.maxResultSize == nil {
		r.maxResultSize = make(map[folderID]int64)
	}
	for other := range r.maxResultSize {
		if _, ok := r.maxResultSize[folder]; ok || len(r.maxResultSize) < maxCachedListings {
			break
		}
		delete(r.maxResultSize, other)
	}
	r.maxResultSize[folder] = max(r.maxResultSize[folder], size)
}

// isLowOnSpace reports whether files that a command has not asked for could take the room of others.
func (r *diskSpace) isLowOnSpace() bool {
	if r.statDisk == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	have, err := r.available(r.dir)
	return err == nil && have < defaultResultSpace
}

// available returns how many bytes are free and not reserved. The caller has mu.
func (r *diskSpace) available(dir string) (int64, error) {
	_, free, err := r.statDisk(dir)
	return free - r.reserved, err
}

// Later says that a command has no outcome, since others take the room that it needs, or a file of the home has changed. It may start here later, and on
// another node now.
type Later struct{ why error }

func (l *Later) Error() string { return l.why.Error() }

// laterForSpace is the error of a command that others leave no room.
func laterForSpace(why error) *Later { return &Later{fmt.Errorf("%s: %w", core.NoRoom, why)} }

const (
	// spaceTimeout is how long a command waits for room before another node gets it, and idleSpaceTimeout how long if no command here takes the room.
	spaceTimeout, idleSpaceTimeout = 2 * time.Second, 200 * time.Millisecond
	// minSpacePollInterval and maxSpacePollInterval are the pauses between two looks at the disk.
	minSpacePollInterval, maxSpacePollInterval = 10 * time.Millisecond, 200 * time.Millisecond
)

// reserve reserves room for a command in b. If there is none it removes sandboxes that no command uses, and waits for a while. Then the error is a *Later, or a *proc.Failure if
// no command here takes the room, and the files alone do not fit.
func (s *Sandboxes) reserve(ctx context.Context, b *pooledSandbox, files map[string]view.Entry) (release func(), err error) {
	begun, measured := time.Now(), false
	for pause := minSpacePollInterval; ; pause = min(2*pause, maxSpacePollInterval) {
		waited := time.Since(begun)
		release, err = b.inputs.reserve(s.directory(), b.client.folder, files, waited >= idleSpaceTimeout)
		short, ok := err.(*noSpaceError)
		if ok {
			short.disk = s.diskName()
		}
		switch {
		case !ok:
			return release, err
		case !measured:
			b.measureSparseFiles(ctx, files)
			measured = true
			continue
		case s.dropIdle():
			continue
		case short.othersRunning && waited >= spaceTimeout:
			return nil, laterForSpace(err)
		case !short.othersRunning && waited >= idleSpaceTimeout:
			return nil, &proc.Failure{Op: core.NoRoom, Err: err}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, laterForSpace(err)
		}
	}
}

// dropIdle removes the sandbox that waits for a command for the longest time, or else such a scene; false: there is none.
func (s *Sandboxes) dropIdle() bool {
	s.mu.Lock()
	i := slices.IndexFunc(s.idle, func(b *pooledSandbox) bool { return b.idleTimer.Stop() })
	if i < 0 {
		scenes := slices.Clone(s.views)
		k := slices.IndexFunc(scenes, func(c *machineView) bool { return c.numCommands == 0 && c.idleTimer.Stop() })
		s.mu.Unlock()
		if k >= 0 {
			s.closeView(scenes[k])
		}
		return k >= 0
	}
	b := s.idle[i]
	s.idle = slices.Delete(s.idle, i, i+1)
	s.mu.Unlock()
	s.destroy(b)
	return true
}

// initDiskSpace begins to look at the disk with the sandboxes. The caller has mu, and has made room.
func (s *Sandboxes) initDiskSpace() {
	s.space.mu.Lock()
	defer s.space.mu.Unlock()
	if s.space.dir = s.dir; s.space.statDisk == nil {
		s.space.statDisk = store.DiskOf
	}
}

// isDiskFull reports whether an error says that a disk has no room, or none for this user.
func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// diskName names the disk with the sandboxes in messages.
func (s *Sandboxes) diskName() string {
	return fmt.Sprintf("the disk of node %s that holds %s", s.Name, s.directory())
}

// unreserve notes that bytes which were reserved are on the disk, or not needed. The caller has room.mu.
func (i *inputSpace) unreserve(n int64) {
	n = min(n, i.reserved)
	i.reserved -= n
	i.space.reserved -= n
}

// noteFetched notes that a file is in the sandbox.
func (i *inputSpace) noteFetched(e *view.Entry) {
	i.space.mu.Lock()
	defer i.space.mu.Unlock()
	i.unreserve(i.spaceFor(e))
	if i.fetched == nil {
		i.fetched = make(map[string]view.Entry)
	}
	i.fetched[e.Path] = *e
}

// isFetched reports whether a file is in the sandbox.
func (i *inputSpace) isFetched(e *view.Entry) bool {
	i.space.mu.Lock()
	defer i.space.mu.Unlock()
	return i.fetched[e.Path] == *e
}

// likelyInputs returns the files that a command will probably open: those that its words name, and those that the last one in this sandbox has opened.
func (b *pooledSandbox) likelyInputs(c *proc.Command, at Place) map[string]view.Entry {
	files := make(map[string]view.Entry)
	add := func(path string) {
		if e, ok := b.plantedEntry(path); ok && e.Mode.IsRegular() {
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
