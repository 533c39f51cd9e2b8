package carry

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
)

// answerQuery answers a question about the home's machine.
func (f *Folder) answerQuery(r *bufio.Reader, w *bufio.Writer) error {
	var l machineQuery
	if err := readFrame(r, maxQuerySize, l.code); err != nil {
		return err
	}
	if s, ok := f.answerCheck(&l); ok {
		return writeQueryReply(w, &s)
	}
	if l.Kind == queryNeeds || l.Kind == queryReturned {
		return f.answerReturn(&l, w)
	}
	if f.machine == nil {
		return writeFailure(w, errors.New("this command can access only the files in its directory"))
	}
	var above []string
	if l.Kind == queryChanged {
		above = f.workDirChain()
	}
	s, err := answerMachineQuery(f.machine, &l)
	switch {
	case l.Kind == queryChanged:
		s.Wants = f.locator.wantsFlag() != 0
		if l.Path != "" {
			s.Paths = append(above, f.trailFor(l.Path)...)
		}
	case l.Kind == queryTrail:
		f.extendTrail(l.Path, l.Knows)
	}
	for i := range s.Folders {
		s.Folders[i].Installed = f.machine.IsInstalled(s.Folders[i].Path)
	}
	s.Of = f.machine.ID()
	if err != nil {
		return writeFailure(w, err)
	}
	return writeQueryReply(w, &s)
}

func writeQueryReply(w *bufio.Writer, s *queryReply) error {
	b, err := encodeFrame(replyQuery, s.code)
	if err != nil {
		return writeFailure(w, err)
	}
	_, err = w.Write(b)
	return err
}

func answerMachineQuery(m servedMachine, l *machineQuery) (s queryReply, err error) {
	registerReads(m, l)
	switch l.Kind {
	case queryOwner:
		a := aboutOf(m)
		s.UID, s.GID, s.Groups, s.System, s.Clock = a.UID, a.GID, a.Groups, a.System, time.Now().Add(a.Ahead).UnixNano()
	case queryDir:
		s.Folders = []dirUpdate{{Path: l.Path}}
		s.Folders[0].Folder, err = m.List(l.Path)
	case queryEntry:
		if s.Entry, err = m.Look(l.Path); errors.Is(err, fs.ErrNotExist) {
			s.Missing, err = true, nil
		}
	case queryChanged:
		return answerChanged(m, l)
	case queryMayChange:
		return answerMayChange(m, l)
	case queryTrail:
	default:
		err = errProtocol
	}
	return s, err
}

func answerChanged(m servedMachine, l *machineQuery) (s queryReply, err error) {
	since := uint64(0) // the node has nothing from this process yet
	if i := slices.IndexFunc(l.Since, func(c changeCursor) bool { return c.Of == m.ID() }); i >= 0 {
		since = l.Since[i].Now
	}
	c, err := m.Changed(since)
	if err != nil {
		return s, err
	}
	s.Now, s.Clock = c.Next, time.Now().UnixNano()
	for path, f := range c.Folders {
		if names, ok := c.Names[path]; ok && !f.Missing {
			s.Folders = append(s.Folders, partialUpdate(path, &f, names))
		} else {
			s.Folders = append(s.Folders, dirUpdate{Path: path, Folder: f})
		}
	}
	for _, k := range l.Knows {
		f, err := m.List(k.Path)
		if err != nil {
			return s, err
		}
		if f.Partial || dirChecksum(&f) != k.Is { // this process has not told of the names that the node has looked up
			s.Folders = append(s.Folders, dirUpdate{Path: k.Path, Folder: f})
		}
	}
	return s, nil
}

// versionOf tells a file's contents from all others that were or are at its path. Its times are the home's.
func versionOf(e *tree.Entry) string {
	return fmt.Sprintf("%x-%x-%x", e.Dev, e.Ino, e.CTime)
}

// parseVersion returns the file of the home's machine that e is: its link is the version.
func parseVersion(e *view.Entry) (is tree.Entry, err error) {
	is = tree.Entry{Size: e.Size, MTime: e.MTime}
	dev, rest, _ := strings.Cut(e.Link, "-")
	ino, ctime, _ := strings.Cut(rest, "-")
	var errs [3]error
	is.Dev, errs[0] = strconv.ParseUint(dev, 16, 64)
	is.Ino, errs[1] = strconv.ParseUint(ino, 16, 64)
	is.CTime, errs[2] = strconv.ParseInt(ctime, 16, 64)
	if err = errors.Join(errs[:]...); err != nil {
		err = fmt.Errorf("%w: the file version %q is malformed", errProtocol, e.Link)
	}
	return is, err
}

// openMachineFile opens a file of the home's machine that is still as e says.
func (f *Folder) openMachineFile(e *view.Entry) (*os.File, error) {
	is, err := parseVersion(e)
	if err != nil {
		return nil, err
	}
	return f.machine.Open(e.Path, &is)
}

// ViewVariable says in the environment of a run or job what its commands see elsewhere: "folder" is their folder, with the programs of the other machine. Else
// it is all of this machine that they may.
const ViewVariable = "FILCH_VIEW"

// Views reports whether commands with an environment see their home's machine elsewhere.
func Views(env []string) bool { return !slices.Contains(env, ViewVariable+"=folder") }

// See has peers show commands this machine as m gives it out. The folder closes m, unless others share it.
// See is for a folder without a Choice, before it is used.
func (f *Folder) See(m *machine.Machine, shared bool) {
	f.sharesMachine = shared
	f.setMachine(m, m.Root())
}

// setMachine is See for any machine with a root for its results.
func (f *Folder) setMachine(m servedMachine, root fileRoot) {
	f.machine, f.machineRoot = m, &Folder{root: root, dir: string(filepath.Separator), id: f.id, since: f.since, machine: m, isMachineRoot: true}
}

// machineResults begins the results of commands that have seen all of the home's machine. Their paths are from the root of its file system.
const machineResults = 'M'

// readMachineMarker reports whether results are of such a command, and reads what says so.
func (f *Folder) readMachineMarker(r *bufio.Reader) bool {
	b, err := r.Peek(1)
	if err != nil || b[0] != machineResults && b[0] != observedResults || f.machineRoot == nil {
		return false
	}
	_, _ = r.Discard(1)
	return true
}

// makeRelative makes paths from the root relative to the folder in which the commands run.
func (f *Folder) makeRelative(paths []string) {
	for i, p := range paths {
		if near, err := filepath.Rel(filepath.Join(f.dir, f.Dir()), "/"+p); err == nil {
			paths[i] = near
		}
	}
}

// isForbidden reports whether a change that does not come back makes the whole result void. Files in caches stay where they were made.
func (f *Folder) isForbidden(c *fileChange) bool {
	return f.isMachineRoot && !f.machine.IsCache("/"+c.Path)
}

// statMode is the mode of what a change leaves, as stat(2) has it; 0: nothing.
func statMode(left fs.FileMode, deleted bool) uint32 {
	if deleted {
		return 0
	}
	mode := uint32(left.Perm())
	for bit, is := range map[fs.FileMode]uint32{fs.ModeSetuid: 0o4000, fs.ModeSetgid: 0o2000, fs.ModeSticky: 0o1000} {
		if left&bit != 0 {
			mode |= is
		}
	}
	switch left.Type() {
	case 0:
		return mode | 0o100000
	case fs.ModeDir:
		return mode | 0o040000
	case fs.ModeSymlink:
		return mode | 0o120000
	}
	return mode
}
