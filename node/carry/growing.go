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

// A growing snapshot gets what it lacks from its machine while that is there.
type growing struct {
	*snapshot.Snapshot
	boxes *Sandboxes
	from  Place
	ctx   context.Context // ends with Close
	end   context.CancelFunc

	mu    sync.Mutex // held while something comes
	until time.Time  // the machine is not asked before
}

const (
	// originPatience is how long the machine of a snapshot may take to answer the first question, and originAgain how long it is not asked after that was in vain.
	originPatience, originAgain = 3 * time.Second, 2 * time.Second
	// originFile is how long a file may take.
	originFile = 10 * time.Minute
)

func (s *Sandboxes) growing(of *snapshot.Snapshot, from Place) *growing {
	g := &growing{Snapshot: of, boxes: s, from: from}
	g.ctx, g.end = context.WithCancel(context.Background())
	return g
}

// Close implements shownMachine.
func (g *growing) Close() error {
	g.end()
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.Snapshot.Close()
}

// List implements shownMachine.
func (g *growing) List(dir string) (f tree.Folder, err error) {
	err = g.grow(dir, "", func() (err error) { f, err = g.Snapshot.List(dir); return err })
	return f, err
}

// Look implements shownMachine.
func (g *growing) Look(at string) (e tree.Entry, err error) {
	err = g.grow(at, "", func() (err error) { e, err = g.Snapshot.Look(at); return err })
	return e, err
}

// Open implements shownMachine.
func (g *growing) Open(at string, e *tree.Entry) (f *os.File, err error) {
	err = g.grow(path.Dir(at), at, func() (err error) { f, err = g.Snapshot.Open(at, e); return err })
	return f, err
}

// grow calls look, and, if only the machine has what that needs, once more after it was asked for a path, or the contents of a file.
func (g *growing) grow(at, file string, look func() error) error {
	err := look()
	if !errors.Is(err, snapshot.ErrAway) {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err = look(); !errors.Is(err, snapshot.ErrAway) || time.Now().Before(g.until) { // else another caller has waited for the same
		return err
	}
	if why := g.fetch(at, file); why != nil {
		if said := new(failure); errors.As(why, &said) {
			return why
		}
		g.until = time.Now().Add(originAgain)
		return err
	}
	return look()
}

// fetch adds to the snapshot what the machine has at a path, and the contents of a file. The caller has mu.
func (g *growing) fetch(at, file string) error {
	source, done, err := g.boxes.sourceOf(g.from)
	if err != nil {
		return err
	}
	defer done()
	soon, cancel := context.WithTimeout(g.ctx, originPatience)
	defer cancel()
	folders := []string{at}
	if up := path.Dir(at); up != at {
		folders = []string{up, at}
	}
	a, err := source.askCopy(soon, &copying{Folders: folders})
	if err != nil {
		return err
	}
	to := g.Maker()
	defer to.Close()
	for i := range a.Folders {
		if err := g.Grow(func() error { return g.add(to, &a.Folders[i]) }); err != nil {
			return err
		}
	}
	g.track(soon, source, at, file)
	if file == "" {
		return nil
	}
	all := a.Folders[len(a.Folders)-1].Entries
	i, ok := tree.Find(all, path.Base(file))
	has, err := g.Snapshot.Look(file)
	if err != nil || !ok || all[i].Size != has.Size || all[i].MTime != has.MTime {
		return errors.Join(err, &failure{fmt.Sprintf("%s: the file has changed on the submitting machine since the job was submitted", file)})
	}
	if all[i].Withheld {
		return &failure{fmt.Sprintf("%s: %v", file, machine.ErrWithheld)}
	}
	within, cancel := context.WithTimeout(g.ctx, originFile)
	defer cancel()
	c := &copier{source: source}
	return c.write(within, to, &copiedFile{file, all[i]}, entryOf(file, &all[i]))
}

// track has the machine remember what was missing, so that the next snapshot has it.
func (g *growing) track(ctx context.Context, source *source, dir, file string) {
	news := []known{{Path: strings.TrimSuffix(dir, "/") + "/"}}
	if file != "" {
		news = append(news, known{Path: file})
	}
	if len(g.Programs) > 0 { // the first one stands for what its line starts
		_, _, _ = newOutlook(source, "").ask(ctx, look{Kind: lookTrail, Path: g.Programs[0], Knows: news}) // else it is missing once more
	}
}

// add makes those entries of a folder that the snapshot does not have.
func (g *growing) add(to *snapshot.Maker, f *copiedFolder) error {
	if known, err := g.Snapshot.List(f.Path); f.Missing || err == nil && !known.Partial {
		return nil // what has changed on the machine since is no matter of the snapshot's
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
