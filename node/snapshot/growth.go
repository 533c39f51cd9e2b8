package snapshot

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
)

// This file records what a snapshot with copies gets from its machine after the job has begun, so that the copies get it, too.

// growthLogFile is the file with the paths of that, each behind the other with a NUL at its end. Only snapshots with copies have one.
const growthLogFile = "grown"

// Track has the snapshot in a folder record how it grows, from its next Open on, and makes what is in the folder survive a power failure. from is where Grown begins.
func Track(dir string, from int64) error {
	f, err := os.OpenFile(filepath.Join(dir, growthLogFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(from), f.Close(), syncFileSystem(dir))
}

// openGrowthLog opens that file; nil: the snapshot has none.
func openGrowthLog(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, growthLogFile), os.O_RDWR|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return f, err
}

// logGrowth records paths that the Maker changes.
func (m *Maker) logGrowth(paths ...string) error {
	if m.growthLog == nil {
		return nil
	}
	var b []byte
	for _, at := range paths {
		b = append(append(b, path.Join(filesDir, at)...), 0)
	}
	_, err := m.growthLog.Write(b)
	return err
}

// Grow calls add, which adds names with a Maker. Grown sees all of them or none: a folder with half of its names would have the others count as missing.
func (s *Snapshot) Grow(add func() error) error {
	s.growMu.Lock()
	defer s.growMu.Unlock()
	return add()
}

// Grown calls use with the paths that have changed since an earlier call returned from, unless there are none. They are relative to the snapshot's folder, and each folder
// comes before what is in it. No name is added while use runs.
func (s *Snapshot) Grown(from int64, use func(paths []string) error) (to int64, err error) {
	if s.growthLog == nil {
		return from, nil
	}
	s.growMu.Lock()
	defer s.growMu.Unlock()
	b, err := io.ReadAll(io.NewSectionReader(s.growthLog, from, math.MaxInt64-from))
	b = b[:bytes.LastIndexByte(b, 0)+1]
	var paths []string
	seen := map[string]bool{"": true}
	for at := range bytes.SplitSeq(b, []byte{0}) {
		if !seen[string(at)] {
			seen[string(at)], paths = true, append(paths, string(at))
		}
	}
	if err == nil && len(paths) > 0 {
		err = use(paths)
	}
	if err != nil {
		return from, err
	}
	return from + int64(len(b)), nil
}

// All returns the paths of all that the snapshot in a folder has, as Grown does. No result has been laid over it yet.
func All(dir string) (paths []string, err error) {
	err = filepath.WalkDir(filepath.Join(dir, filesDir), func(at string, _ fs.DirEntry, err error) error {
		if err == nil {
			paths = append(paths, filepath.ToSlash(at[len(dir)+1:]))
		}
		return err
	})
	return append(paths, aboutFile), err
}

// Hollow is the mode bit of a file that stands for one without its contents.
const Hollow = fs.ModeSticky
