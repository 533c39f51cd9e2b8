package carry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/snapshot"
)

// A lazySnapshot is a snapshot that fetches missing files on demand from its origin, the machine from which it was
// taken, if that machine is online.
type lazySnapshot struct {
	*snapshot.Snapshot
	sandboxes *Sandboxes
	origin    Place
	ctx       context.Context // cancelled by Close
	cancel    context.CancelFunc

	mu      sync.Mutex // held during a fetch from the machine with the original files
	retryAt time.Time  // the machine with the original files is not contacted before this time
}

const (
	// originTimeout is how long the machine with a snapshot's original files may take to answer the first request.
	// originRetryDelay is how long it is not contacted after a request has failed.
	originTimeout, originRetryDelay = 3 * time.Second, 2 * time.Second
	// originFileTimeout is how long the transfer of one file may take.
	originFileTimeout = 10 * time.Minute
)

func (s *Sandboxes) newLazySnapshot(of *snapshot.Snapshot, from Place) *lazySnapshot {
	g := &lazySnapshot{Snapshot: of, sandboxes: s, origin: from}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Close implements servedMachine.
func (g *lazySnapshot) Close() error {
	g.cancel()
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.Snapshot.Close()
}

// List implements servedMachine.
func (g *lazySnapshot) List(dir string) (f tree.Folder, err error) {
	err = g.fetchIfMissing(dir, "", func() (err error) { f, err = g.Snapshot.List(dir); return err })
	return f, err
}

// Look implements servedMachine.
func (g *lazySnapshot) Look(at string) (e tree.Entry, err error) {
	err = g.fetchIfMissing(at, "", func() (err error) { e, err = g.Snapshot.Look(at); return err })
	return e, err
}

// Open implements servedMachine.
func (g *lazySnapshot) Open(at string, e *tree.Entry) (f *os.File, err error) {
	err = g.fetchIfMissing(path.Dir(at), at, func() (err error) { f, err = g.Snapshot.Open(at, e); return err })
	return f, err
}

// fetchIfMissing calls look. If that fails because only the machine with the original files has the data, it fetches
// the path at, and the contents of file unless that is "", and calls look again.
func (g *lazySnapshot) fetchIfMissing(at, file string, look func() error) error {
	err := look()
	if !errors.Is(err, snapshot.ErrAway) {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err = look(); !errors.Is(err, snapshot.ErrAway) || time.Now().Before(g.retryAt) {
		// Another caller may have fetched the path meanwhile.
		return err
	}
	if why := g.fetch(at, file); why != nil {
		if said := new(remoteError); errors.As(why, &said) {
			return why
		}
		g.retryAt = time.Now().Add(originRetryDelay)
		return err
	}
	return look()
}

// fetch adds the original machine's listings of at and its parent to the snapshot, and the contents of file unless that
// is "". The caller holds mu.
func (g *lazySnapshot) fetch(at, file string) error {
	source, done, err := g.sandboxes.openClient(g.origin)
	if err != nil {
		return err
	}
	defer done()
	soon, cancel := context.WithTimeout(g.ctx, originTimeout)
	defer cancel()
	folders := []string{at}
	if up := path.Dir(at); up != at {
		folders = []string{up, at}
	}
	a, err := source.askSnapshot(soon, &snapshotRequest{Folders: folders})
	if err != nil {
		return err
	}
	if len(a.Folders) != len(folders) {
		return fmt.Errorf("%w: it listed %d directories instead of %d", errProtocol, len(a.Folders), len(folders))
	}
	to := g.Maker()
	defer to.Close()
	for i := range a.Folders {
		if err := g.Grow(func() error { return g.addDir(to, &a.Folders[i]) }); err != nil {
			return err
		}
	}
	g.addToOriginTrail(soon, source, at, file)
	if file == "" {
		return nil
	}
	all := a.Folders[len(a.Folders)-1].Entries
	i, ok := tree.Find(all, path.Base(file))
	has, err := g.Snapshot.Look(file)
	if err != nil || !ok || all[i].Size != has.Size || all[i].MTime != has.MTime {
		return errors.Join(err, &remoteError{fmt.Sprintf("%s: the file has changed on the submitting machine since the job was submitted", file)})
	}
	if all[i].Withheld {
		return &remoteError{fmt.Sprintf("%s: %v", file, machine.ErrWithheld)}
	}
	within, cancel := context.WithTimeout(g.ctx, originFileTimeout)
	defer cancel()
	c := &snapshotCopier{client: source}
	return c.copyFile(within, to, &snapshotFile{file, all[i]}, versionedEntry(file, &all[i]))
}

// addToOriginTrail asks the original machine to add the missing paths to its record of the files that a program uses (the
// trail), so that the next snapshot includes them.
func (g *lazySnapshot) addToOriginTrail(ctx context.Context, source *homeClient, dir, file string) {
	news := []pathValue{{Path: strings.TrimSuffix(dir, "/") + "/"}}
	if file != "" {
		news = append(news, pathValue{Path: file})
	}
	if len(g.Programs) > 0 { // the first program stands for the whole command line
		// After an error, the next snapshot lacks these paths too.
		_, _, _ = newMachineClient(source, "").ask(ctx, machineQuery{Kind: queryExtendTrail, Path: g.Programs[0], Knows: news})
	}
}

// addDir creates the entries of a directory that the snapshot does not have yet.
func (g *lazySnapshot) addDir(to *snapshot.Maker, f *snapshotDir) error {
	if known, err := g.Snapshot.List(f.Path); f.Missing || err == nil && !known.Partial {
		return nil // the snapshot ignores later changes on the original machine
	}
	if err := to.Folder(f.Path); err != nil {
		return err
	}
	for i := range f.Entries {
		at := path.Join(f.Path, f.Entries[i].Name)
		if _, err := g.Snapshot.Look(at); errors.Is(err, os.ErrNotExist) || errors.Is(err, snapshot.ErrAway) {
			if err := to.Entry(at, &f.Entries[i]); err != nil {
				return err
			}
		}
	}
	return to.Listed(f.Path, &f.Own, f.Partial, f.Hashes)
}
