package carry

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/filchsched/filch/exec/view"
)

// Conflicts returns the paths of the result files that another process has meanwhile written with different contents.
// Take would save these files under other names. comes holds the absolute paths of all files that the results create or
// change.
func (f *Folder) Conflicts(data io.Reader) (paths, comes []string, err error) {
	r := bufio.NewReaderSize(data, 64<<10)
	if wins := hasObservedMarker(r); f.readMachineMarker(r) {
		if paths, comes, err = f.machineRoot.findConflicts(r); wins {
			paths = nil
		}
		f.makeRelative(paths)
		return paths, comes, err
	}
	return f.findConflicts(r)
}

func (f *Folder) findConflicts(r *bufio.Reader) (paths, comes []string, err error) {
	atHome := f.resultFilter()
	here := make(map[string]string) // the home paths of result files that are already in place, by sandbox path
	for {
		c, err := readResult(r)
		if err == io.EOF {
			return paths, comes, nil
		}
		if err != nil {
			return nil, nil, fmt.Errorf("the command's result files arrived incomplete: %w", err)
		}
		file := atHome(&c) && c.Mode.IsRegular() && (c.Op == view.Created || c.Op == view.Changed)
		if file {
			comes = append(comes, filepath.Join(f.dir, c.Path))
		}
		_, gone := f.root.Lstat(c.Path)
		contents := c.contents(r)
		if file && gone == nil && !f.canAppend(&c) && !f.mayReplace(&c) && !f.isInToolCache(c.Path) {
			same := false
			switch {
			case c.From != "":
				if file, err := f.openIfUnchanged(&c.Source); err == nil {
					same = f.fileMatches(c.Path, file)
					file.Close()
				}
			case c.isExtraLink():
				same = f.sameContents(c.Path, here[c.Link])
			default:
				if same = f.fileMatches(c.Path, contents); same {
					here[c.sandboxPath] = c.Path
				}
			}
			if !same {
				paths = append(paths, c.Path)
			}
		}
		if _, err := io.Copy(io.Discard, contents); err != nil {
			return nil, nil, err
		}
	}
}

// fileMatches reports whether the regular file at path has exactly the given contents.
func (f *Folder) fileMatches(path string, contents io.Reader) bool {
	info, err := f.root.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	file, err := f.root.Open(path)
	return err == nil && equalContents(file, contents)
}

// equalContents reports whether file and other have the same contents. It closes file.
func equalContents(file *os.File, other io.Reader) bool {
	defer file.Close()
	a, b := bufio.NewReader(file), bufio.NewReader(other)
	for {
		x, err1 := a.ReadByte()
		y, err2 := b.ReadByte()
		if x != y || (err1 == nil) != (err2 == nil) {
			return false
		}
		if err1 != nil {
			return errors.Is(err1, io.EOF) && errors.Is(err2, io.EOF)
		}
	}
}

// matchesStaged reports whether the file at home already has the contents of the result file s that is to replace it.
func (f *Folder) matchesStaged(s *stagedFile) bool {
	if s.Mode.Type() == fs.ModeSymlink {
		link, err := f.root.Readlink(s.Path)
		return err == nil && link == s.Link
	}
	return f.sameContents(s.Path, s.tempPath)
}

// sameContents reports whether two files have the same contents.
func (f *Folder) sameContents(path, other string) bool {
	file, err := f.root.Open(other)
	if err != nil {
		return false
	}
	defer file.Close()
	return f.fileMatches(path, file)
}
