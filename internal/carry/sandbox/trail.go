package sandbox

import (
	"bytes"
	"context"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file handles trails. The trail of a program lists the installed directories and files that its commands have
// accessed on peers, in the order of their first use. Directories end in a slash. Peers report the paths, and the home
// stores them (folder/trailfiles.go). A peer that starts a program gets its trail, and requests everything that it lacks at
// once. Without a trail, the first start of python3 takes a hundred round trips.

// These constants limit the bytes that are prefetched for a trail of the current project, and for one of other projects.
const maxProjectTrailBytes, maxSharedTrailBytes = 512 << 20, 16 << 20

// programKey is the context key for the program name of a starting command; see wire.ProgramOf.
type programKey struct{}

// programNeedingTrail returns the program name in ctx, or "" if the home has already sent the paths that this program
// usually accesses.
func (o *machineClient) programNeedingTrail(ctx context.Context) string {
	program, _ := ctx.Value(programKey{}).(string)
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.trails[program]; known {
		return ""
	}
	return program
}

// fetchTrail returns the files in the trail of a program, and asks the home for them if necessary.
func (o *machineClient) fetchTrail(ctx context.Context, program string) (t wire.Trail, err error) {
	ctx = context.WithValue(ctx, programKey{}, program)
	if o.programNeedingTrail(ctx) != "" {
		o.changedMu.Lock()
		err = o.collectChanges(ctx)
		o.changedMu.Unlock()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.trails[program], err
}

// splitTrail returns the directories of a trail that have no cached listing, and the trail's files.
func (o *machineClient) splitTrail(whole wire.Trail) (dirs []string, files wire.Trail) {
	o.mu.Lock()
	defer o.mu.Unlock()
	files.IsOfProject = whole.IsOfProject
	for _, at := range whole.Paths {
		o.trailPaths[at] = true
		dir, isDir := strings.CutSuffix(at, "/")
		if dir = path.Join("/", dir); !isDir {
			files.Paths = append(files.Paths, at)
		} else if _, has := o.listings[dir]; !has {
			dirs = append(dirs, dir)
		}
	}
	return dirs, files
}

// prefetchTrail queues the small files and blocks of a trail that are missing, and returns their size in bytes. Large files
// are left out, because their transfer keeps the network busy anyway.
func (o *machineClient) prefetchTrail(files wire.Trail) (bytes int64) {
	most := int64(maxSharedTrailBytes)
	if files.IsOfProject {
		most = maxProjectTrailBytes
	}
	var missing []string
	for _, at := range files.Paths {
		if e, ok := o.missingFile(at); ok && e.Size <= min(wire.MaxBatchBytes, most-bytes) {
			missing, bytes = append(missing, at), bytes+e.Size
		}
	}
	o.currentPrefetcher().enqueue(missing)
	return bytes
}

// verifyTrail opens the small files and blocks of a trail that are already in the store. After a restart, the store hashes
// each piece when it is first opened, and the command should not have to wait for that.
func (o *machineClient) verifyTrail(ctx context.Context, files wire.Trail) {
	for _, at := range files.Paths {
		if ctx.Err() != nil {
			return
		}
		if e, isMissing := o.missingFile(at); !isMissing && e.Path != "" {
			e.MTime += o.client.ClockOffset()
			if piece := o.openIfSinglePiece(&e); piece != nil {
				piece.Close()
			}
		}
	}
}

// currentPrefetcher returns the prefetcher, or nil while no command runs.
func (o *machineClient) currentPrefetcher() *prefetcher {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.prefetcher
}

// isInstalledDir reports whether a listed directory belongs to the system or to a program.
func (o *machineClient) isInstalledDir(dir string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.listings[dir].inSystemOrProgramDir
}

// addToTrail records that a command accesses a directory or file, so that reportTrail can report it.
func (o *machineClient) addToTrail(at string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.trailPaths[at] {
		o.trailPaths[at] = true
		o.unreportedTrailPaths = append(o.unreportedTrailPaths, wire.PathValue{Path: at})
	}
}

// reportTrail asks the home to add the newly accessed system and program files to its record of the paths that a
// program accesses. If other commands are running at the same time, their paths are included too.
func (o *machineClient) reportTrail(ctx context.Context, program string) {
	o.mu.Lock()
	news := slices.DeleteFunc(o.unreportedTrailPaths, func(k wire.PathValue) bool {
		dir, isFolder := strings.CutSuffix(k.Path, "/")
		if !isFolder {
			file, _, _, _ := wire.ParseBlockPath(k.Path)
			dir = path.Dir(file)
		}
		return !o.listings[path.Join("/", dir)].inSystemOrProgramDir
	})
	o.unreportedTrailPaths = nil
	o.mu.Unlock()
	if program != "" && len(news) > 0 {
		// The record only speeds up later commands, so errors are ignored.
		_, _, _ = o.ask(ctx, wire.MachineQuery{Kind: wire.QueryExtendTrail, Path: program, Knows: news})
	}
}

// noteOpen tells the prefetcher that a command opens a file. here says whether the file was already cached.
func (o *machineClient) noteOpen(at string, here bool) {
	switch a := o.currentPrefetcher(); {
	case a == nil || wire.IsBlockPath(at):
	case here:
		a.noteHit(at)
	case isInPythonPackage(at) && !o.client.LinkVerdict().Far:
		a.enqueueFirst(at, nil)
	case !o.isInstalledDir(path.Dir(at)):
		a.noteMiss(at)
	case o.client.LinkVerdict().Far:
		a.enqueueFirst(at, o.neighboursOf(at))
	default:
		a.enqueueFirst(at, nil)
	}
}

// isInPythonPackage reports whether a file belongs to the packages of a Python environment. An environment inside the project
// does not count as installed, because commands may change it. But imports do not go through it in order, so reading ahead would
// fetch the sources beside the bytecode, and modules that are never imported. That pays only if it saves long round trips.
func isInPythonPackage(at string) bool { return strings.Contains(at, "/site-packages/") }

// startPrefetch prefetches the files that commands will probably open, until the caller calls end. All commands that
// run at the same time share one prefetcher.
func (o *machineClient) startPrefetch(ctx context.Context) (end func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.numCommands++; o.numCommands == 1 {
		o.prefetcher, o.dirsWithNewFiles = newPrefetcher(o, o.client, nil, nil), nil
		o.stopPrefetch = o.prefetcher.run(context.WithoutCancel(ctx))
	}
	return func() {
		o.mu.Lock()
		o.numCommands--
		end := func() {}
		last := o.numCommands == 0
		if last {
			end, o.prefetcher = o.stopPrefetch, nil
			o.appendOnly.Clear() // the next command may read these files
		}
		o.mu.Unlock()
		end()
		if last {
			o.client.StopDownloads()
		}
	}
}

// takeNewFiles implements prefetchTarget. It leaves out system and program files, because a program uses few of them, and
// these are prefetched from the record of its earlier runs.
func (o *machineClient) takeNewFiles() (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	dirs := maps.Keys(o.dirsWithNewFiles)
	if o.dirsWithNewFiles == nil {
		dirs = maps.Keys(o.listings)
	}
	o.dirsWithNewFiles = make(map[string]bool)
	for dir := range dirs {
		f := o.listings[dir]
		for i := 0; i < len(f.Entries) && !f.inSystemOrProgramDir; i++ {
			if e := &f.Entries[i]; e.Type() == tree.TypeFile && !e.Withheld {
				all = append(all, wire.VersionedEntry(path.Join(dir, e.Name), e))
			}
		}
	}
	slices.SortFunc(all, comparePaths)
	return all
}

// setListingLocked caches a listing that may have new files for the prefetcher. The caller holds mu.
func (o *machineClient) setListingLocked(dir string, f cachedListing) {
	o.listings[dir] = f
	if o.dirsWithNewFiles != nil {
		o.dirsWithNewFiles[dir] = true
	}
}

// missingFile implements prefetchTarget.
func (o *machineClient) missingFile(at string) (e view.Entry, ok bool) {
	at, block, fileSize, isBlock := wire.ParseBlockPath(at)
	o.mu.Lock()
	entries := o.listings[path.Dir(at)].Entries
	o.mu.Unlock()
	i, ok := tree.Find(entries, path.Base(at))
	if !ok || entries[i].Type() != tree.TypeFile || entries[i].Withheld || entries[i].Size == 0 {
		return e, false
	}
	e = o.entryForRequest(at, &entries[i])
	if isBlock {
		if e.Size != fileSize || !o.readsInBlocks(&e) {
			return e, false
		}
		e = wire.BlockOf(e, block)
	}
	_, here := o.client.KnownHashes(&e)
	e.MTime -= o.client.ClockOffset()
	return e, !here
}

// prefetchFile implements prefetchTarget. It also passes most fetched files to the kernel, so that the command can read
// them without a call to this process.
func (o *machineClient) prefetchFile(ctx context.Context, e *view.Entry) {
	if isAttributeTool(e.Path) { // once the kernel has the contents, Open cannot refuse them
		return
	}
	there := *e
	there.MTime += o.client.ClockOffset()
	if wire.IsBlockPath(e.Path) {
		_ = o.fetchOnce(ctx, &there, o.spillPath(&there), io.Discard)
		return
	}
	o.noteRead(e.Path)
	var text bytes.Buffer
	if err := o.fetchOnce(ctx, &there, o.spillPath(&there), &text); err != nil || int64(text.Len()) != e.Size || !o.mayOfferToKernel(e.Path) {
		return
	}
	if is, err := wire.ParseVersion(&there); err == nil {
		is = o.toLocalTime(is)
		o.offerToKernel(e.Path, &is, text.Bytes())
	}
}

// mayOfferToKernel reports whether a prefetched file is passed to the kernel. This process would not notice that a command
// reads it, so an installed file must already be in a trail.
func (o *machineClient) mayOfferToKernel(at string) bool {
	o.mu.Lock()
	isUnrecorded := o.listings[path.Dir(at)].inSystemOrProgramDir && !o.trailPaths[at]
	o.mu.Unlock()
	return o.offerToKernel != nil && !isUnrecorded && o.numKernelOfferCandidates.Add(1)%kernelOfferSkipPeriod != 0
}

// kernelOfferSkipPeriod makes every 16th prefetched file bypass offerToKernel. The command's requests for these files tell the
// prefetcher how far the command has got.
const kernelOfferSkipPeriod = 16

// isLowOnSpace implements prefetchTarget. It returns false, because the store evicts the least recently used pieces.
func (o *machineClient) isLowOnSpace() bool { return false }
