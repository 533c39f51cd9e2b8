package folder

import (
	"bufio"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/filchsched/filch/internal/carry/filelist"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/native"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/names"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file answers the queries of peers about the home's machine.

// answerQuery reads a wire.MachineQuery and writes the reply.
func (f *Folder) answerQuery(r *bufio.Reader, w *bufio.Writer) error {
	var l wire.MachineQuery
	if err := wire.DecodeFrame(r, wire.MaxQuerySize, l.Code); err != nil {
		return err
	}
	if s, ok := f.answerLockOrEditQuery(&l); ok {
		return wire.WriteQueryReply(w, &s)
	}
	if l.Kind == wire.QueryShowAdvice || l.Kind == wire.QueryCommandSentBack {
		return f.answerSendBackReport(&l, w)
	}
	if l.Kind == wire.QueryEarlyVerdict || l.Kind == wire.QueryFinalVerdict {
		return f.answerVerdict(&l, w)
	}
	if l.Kind == wire.QueryProcessor {
		return wire.WriteQueryReply(w, &wire.QueryReply{CPUFeatures: f.cpuFeatures()})
	}
	if f.machine == nil {
		return wire.WriteFailure(w, errors.New("this command can access only the files in its directory"))
	}
	if g, ok := f.machine.(*snapshotMachine); ok && l.Kind >= wire.QueryAwaitFile && l.Kind <= wire.QueryAwaitChange {
		return g.AnswerAwait(&l, w)
	}
	var above []string
	if l.Kind == wire.QueryChanged {
		EndHolds(string(l.Request))
		above = f.workDirChain()
	}
	s, err := answerMachineQuery(f.machine, &l)
	switch {
	case l.Kind == wire.QueryChanged:
		s.Wants, s.Validates = f.locator.wantsCachedFilesFlag() != 0, f.servedSnapshot() != nil
		if l.Path != "" {
			known := f.trailFor(l.Path)
			s.Paths, s.IsProjectTrail = append(above, known.Paths...), known.IsOfProject
		}
	case l.Kind == wire.QueryDir && l.WithSubdirs && err == nil:
		s.Folders = f.withSubdirs(s.Folders[0])
	case l.Kind == wire.QueryExtendTrail:
		f.extendTrail(l.Path, l.Knows)
	}
	for i := range s.Folders {
		s.Folders[i].Installed = f.machine.IsInstalled(s.Folders[i].Path)
	}
	s.Of = f.machine.ID()
	if err != nil {
		return wire.WriteFailure(w, err)
	}
	return wire.WriteQueryReply(w, &s)
}

func answerMachineQuery(m servedMachine, l *wire.MachineQuery) (s wire.QueryReply, err error) {
	registerCachedFiles(m, l)
	switch l.Kind {
	case wire.QueryOwner:
		a := describeMachine(m)
		s.UID, s.GID, s.Groups, s.System, s.Clock = a.UID, a.GID, a.Groups, a.System, time.Now().Add(a.Ahead).UnixNano()
		s.CPUFeatures, s.NameSockets = a.CPUFeatures, nameSocketsOf(m)
	case wire.QueryName:
		s.NameReply, err = answerNameQuery(m, l)
	case wire.QueryDir:
		s.Folders = []wire.DirUpdate{{Path: l.Path}}
		s.Folders[0].Folder, err = listForPeer(m, l.Path)
	case wire.QueryEntry:
		if s.Entry, err = m.Look(l.Path); errors.Is(err, fs.ErrNotExist) {
			s.Missing, err = true, nil
		}
	case wire.QueryChanged:
		return answerChanged(m, l)
	case wire.QueryMayChange:
		return answerMayChange(m, l)
	case wire.QueryExtendTrail:
	default:
		err = wire.ErrProtocol
	}
	return s, err
}

// listForPeer returns a listing that may be a peer's first of the directory.
func listForPeer(m servedMachine, dir string) (tree.Folder, error) {
	listing, err := m.List(dir)
	if live, ok := m.(*machine.Machine); ok && err == nil {
		listing.NoRemovalSince = live.NoRemovalSince(dir)
	}
	return listing, err
}

func answerChanged(m servedMachine, l *wire.MachineQuery) (s wire.QueryReply, err error) {
	since := uint64(0) // 0 means that the peer has not yet asked this process for changes
	if i := slices.IndexFunc(l.Since, func(c wire.ChangeCursor) bool { return c.Of == m.ID() }); i >= 0 {
		since = l.Since[i].Now
	}
	s.Clock = time.Now().UnixNano() // the reply has all changes up to this time
	if g, ok := m.(*snapshotMachine); ok {
		s.Clock += int64(g.Stored().Ahead) // a snapshot's times are by the clock of its origin
	}
	c, err := m.Changed(since)
	if err != nil {
		return s, err
	}
	s.Now = c.Next
	for path, f := range c.Folders {
		if names, ok := c.Names[path]; ok && !f.Missing {
			s.Folders = append(s.Folders, wire.PartialUpdate(path, &f, names))
		} else {
			s.Folders = append(s.Folders, wire.DirUpdate{Path: path, Folder: f})
		}
	}
	outdated, err := outdatedListings(m, l.Knows)
	s.Folders = append(s.Folders, outdated...)
	return s, err
}

// outdatedListings returns the listings that differ from a peer's checksums. The first command of a run waits while all
// directories that the peer has cached are read, so several are read at once.
func outdatedListings(m servedMachine, known []wire.PathValue) ([]wire.DirUpdate, error) {
	all := make([]wire.DirUpdate, len(known))
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(min(runtime.GOMAXPROCS(0), maxListingReaders))
	for i := 0; i < len(known) && ctx.Err() == nil; i++ {
		group.Go(func() error {
			f, err := listForPeer(m, known[i].Path)
			if f.Partial || wire.DirChecksum(&f) != known[i].Is { // this process is not watching the names that the peer looked up
				all[i] = wire.DirUpdate{Path: known[i].Path, Folder: f}
			}
			return err
		})
	}
	err := group.Wait()
	return slices.DeleteFunc(all, func(u wire.DirUpdate) bool { return u.Path == "" }), err
}

// maxListingReaders limits the directories that outdatedListings reads at once.
const maxListingReaders = 4

// openMachineFile opens a file of the home's machine, provided that it still matches e.
func (f *Folder) openMachineFile(e *view.Entry) (*os.File, error) {
	is, err := wire.ParseVersion(e)
	if err != nil {
		return nil, err
	}
	return f.machine.Open(e.Path, &is)
}

// See enables machine mode, in which commands on peers see this machine as m presents it. Close closes m, unless shared
// is set. See must be called before the Folder is used, and only for a Folder without a Choice.
func (f *Folder) See(m *machine.Machine, shared bool) {
	f.machineIsBorrowed = shared
	f.setMachine(m, m.Root())
}

// setMachine enables machine mode for m, which may be a snapshot. Results are applied below root.
func (f *Folder) setMachine(m servedMachine, root filelist.Root) {
	f.machine, f.machineRoot = m, &Folder{root: root, dir: string(filepath.Separator), tempNameID: f.tempNameID, commandsStartedAt: f.commandsStartedAt, machine: m, isMachineRoot: true}
}

// readMachineMarker reports whether the results in r are for the whole machine. If so, it consumes their first byte.
func (f *Folder) readMachineMarker(r *bufio.Reader) bool {
	b, err := r.Peek(1)
	if err != nil || b[0] != wire.MachineResultsMarker && b[0] != wire.ObservedResultsMarker || f.machineRoot == nil {
		return false
	}
	_, _ = r.Discard(1)
	return true
}

// makeRelative converts paths in place, from being relative to the root of the file system to being relative to the
// working directory of the commands.
func (f *Folder) makeRelative(paths []string) {
	for i, p := range paths {
		if near, err := filepath.Rel(filepath.Join(f.dir, f.Dir()), "/"+p); err == nil {
			paths[i] = near
		}
	}
}

// isForbidden reports whether a change that the home does not accept invalidates all results of its command. That is
// the case in machine mode, except for files in cache directories, which are silently dropped. In directory mode, it is
// the case for the paths that the user has shared for reading only, and for results that would otherwise be lost.
func (f *Folder) isForbidden(c *wire.FileChange) bool {
	if !f.isMachineRoot && !f.isReadOnly(c) {
		return f.isOmittedByDefault(c)
	}
	if rules := rulesOf(f.machine); f.isMachineRoot && c.From != "" && rules.IsDiscarded("/"+c.Path) {
		return !rules.IsDiscarded("/" + c.From) // dropping a file that was moved here would lose it
	}
	return !f.machine.IsCache(filepath.Join(f.dir, c.Path)) && !f.isNewCacheEntry(c)
}

// isNewCacheEntry reports whether a change creates a file in a private cache. Such a file never conflicts.
func (f *Folder) isNewCacheEntry(c *wire.FileChange) bool {
	extendsFile := c.IsAppend() && !c.SawEmpty
	return f.isMachineRoot && !extendsFile && !wire.UsesExistingFile(&c.Change) && f.machine.IsPrivateCache("/"+c.Path)
}

// isReadOnly reports whether a change in directory mode is to a path that the user has shared for reading only.
func (f *Folder) isReadOnly(c *wire.FileChange) bool {
	m, isThisMachine := f.machine.(*machine.Machine)
	return isThisMachine && m.IsReadOnly(filepath.Join(f.dir, c.Path))
}

// nameSocketsOf returns the sockets of a machine's name services. A snapshot has none: those of the node that stores it
// know other users.
func nameSocketsOf(m servedMachine) []string {
	if _, ok := m.(*machine.Machine); !ok {
		return nil
	}
	return names.Sockets()
}

// answerNameQuery passes a peer's request on to a name service of this machine.
func answerNameQuery(m servedMachine, l *wire.MachineQuery) ([]byte, error) {
	if _, ok := m.(*machine.Machine); !ok {
		return nil, wire.ErrProtocol
	}
	ctx, cancel := context.WithTimeout(context.Background(), wire.NameServiceTimeout)
	defer cancel()
	return names.Ask(ctx, l.Path, l.Request)
}

const (
	// The listing of a directory with at most maxSubdirs subdirectories brings their listings along, down to
	// maxSubdirDepth levels, and until there are maxSubdirEntries entries.
	maxSubdirs, maxSubdirDepth, maxSubdirEntries = 32, 2, 1000
	// minPackageDepth is the number of slashes in the shortest path that may be the directory of one package.
	minPackageDepth = 3
)

// withSubdirs appends the listings of the subdirectories of an installed directory to its own.
func (f *Folder) withSubdirs(top wire.DirUpdate) []wire.DirUpdate {
	all, entriesLeft, depth := []wire.DirUpdate{top}, maxSubdirEntries, strings.Count(top.Path, "/")
	if depth < minPackageDepth || f.servedSnapshot() != nil { // a snapshot might have to ask its origin
		return all
	}
	for i := 0; i < len(all) && strings.Count(all[i].Path, "/") < depth+maxSubdirDepth; i++ {
		subdirs := slices.DeleteFunc(slices.Clone(all[i].Entries), func(e tree.Entry) bool { return e.Type() != tree.TypeFolder || e.Withheld })
		for k := 0; k < len(subdirs) && len(subdirs) <= maxSubdirs && entriesLeft > 0; k++ {
			at := path.Join(all[i].Path, subdirs[k].Name)
			if !f.machine.IsInstalled(at) {
				continue
			}
			// The peer asks again for a listing that is left out, and then learns the reason.
			if listing, err := f.machine.List(at); err == nil && !listing.Missing && !listing.Partial {
				all, entriesLeft = append(all, wire.DirUpdate{Path: at, Folder: listing}), entriesLeft-len(listing.Entries)
			}
		}
	}
	return all
}

// cpuFeatures returns the features of the processor of the machine that the Folder's files come from.
func (f *Folder) cpuFeatures() string {
	if f.machine == nil {
		return native.Features()
	}
	return describeMachine(f.machine).CPUFeatures
}
