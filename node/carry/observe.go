package carry

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
)

// This file is for commands of a job with a snapshot that run on the machine which has the files. What they change there has to come into the snapshot, for later commands.

// observedResults begins such changes, in place of machineResults. They are as the machine has them, so they replace whatever the snapshot has, and do not go back.
const observedResults = 'O'

// IsObserved reports whether results were written by Observe.
func IsObserved(results io.Reader) bool { return isObserved(bufio.NewReaderSize(results, 16)) }

func isObserved(r *bufio.Reader) bool {
	first, err := r.Peek(1)
	return err == nil && first[0] == observedResults
}

// Observe calls run, and writes as results what has changed meanwhile of all that a snapshot of this machine has whole. It leaves out what members may not read or change.
// It writes nothing if nothing has changed.
func (f *Folder) Observe(to io.Writer, run func()) error {
	m, ok := f.machine.(*machine.Machine)
	if !ok {
		return errors.New("cannot track which files the command changes, because this node has only a copy of the job's files, not the originals")
	}
	kept := m.Kept()
	before, err := scanSnapshotTrees(m, kept)
	if err != nil {
		return err
	}
	run()
	after, err := scanSnapshotTrees(m, kept)
	if err != nil {
		return err
	}
	changes := slices.DeleteFunc(diffTrees(before, after), func(c view.Change) bool {
		return !kept.MayChange("/"+c.Path, statMode(c.Mode, c.Op == view.Deleted))
	})
	if len(changes) == 0 {
		return nil
	}
	w := bufio.NewWriterSize(to, 64<<10)
	_ = w.WriteByte(observedResults) // Flush has the error
	for _, c := range changes {
		if err := packObserved(m, &fileChange{Change: c}, w); err != nil {
			return err
		}
	}
	_ = w.WriteByte(endOfResults)
	return w.Flush()
}

// scanSnapshotTrees returns the files, folders and links that a snapshot of a machine has with their contents, by their paths from the root.
func scanSnapshotTrees(m *machine.Machine, kept *machine.Kept) (map[string]view.Entry, error) {
	if _, err := m.Changed(0); err != nil { // so that no list is older than this call
		return nil, err
	}
	all := make(map[string]view.Entry)
	var add func(at string, e *tree.Entry) error
	add = func(at string, e *tree.Entry) error {
		is := view.Entry{Path: strings.TrimPrefix(at, "/"), Mode: fs.FileMode(e.Mode & 0o777)}
		if _, known := all[is.Path]; known || e.Withheld {
			return nil
		}
		switch e.Type() {
		case tree.TypeFile:
			is.Size, is.MTime = e.Size, e.MTime
		case tree.TypeLink:
			is.Mode, is.Link = is.Mode|fs.ModeSymlink, e.Link
		case tree.TypeFolder:
			is.Mode |= fs.ModeDir
		default:
			return nil
		}
		if all[is.Path] = is; !is.Mode.IsDir() {
			return nil
		}
		dir, err := m.List(at)
		for i := 0; i < len(dir.Entries) && err == nil; i++ {
			err = add(path.Join(at, dir.Entries[i].Name), &dir.Entries[i])
		}
		return err
	}
	for _, at := range kept.Whole {
		e, err := m.Look(at)
		if err == nil {
			err = add(at, &e)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return all, nil
}

// diffTrees returns the changes from one state to another: first what is gone, the innermost first, then the rest, each folder before what is in it.
func diffTrees(before, after map[string]view.Entry) (changes []view.Change) {
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(before))) {
		if _, there := after[at]; !there {
			changes = append(changes, view.Change{Entry: before[at], Op: view.Deleted, Was: before[at]})
		}
	}
	for _, at := range slices.Sorted(maps.Keys(after)) {
		switch was, had := before[at]; {
		case !had:
			changes = append(changes, view.Change{Entry: after[at], Op: view.Created})
		case was != after[at]:
			changes = append(changes, view.Change{Entry: after[at], Op: view.Changed, Was: was})
		}
	}
	return changes
}

func packObserved(m *machine.Machine, c *fileChange, w io.Writer) error {
	c.isSparse = c.hasContents()
	if _, err := w.Write(c.appendTo(nil)); err != nil || !c.isSparse {
		return err
	}
	file, err := m.Open("/"+c.Path, nil)
	if err != nil {
		return err
	}
	defer file.Close()
	return writeSparse(w, file, c.Size)
}
