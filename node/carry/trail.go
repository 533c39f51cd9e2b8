package carry

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
)

// This file handles trails. The trail of a program lists the installed directories and files that its commands have
// accessed on peers, in the order of their first use. Directories end in a slash. Peers report the paths, and the home
// stores them (trailfiles.go). A peer that starts a program gets its trail, and requests everything that it lacks at
// once. Without a trail, the first start of python3 takes a hundred round trips.

// A trail is the list of paths that a program has accessed. It may include blocks of files (blocks.go).
type trail struct {
	paths       []string
	isOfProject bool // the paths were recorded in the current project, so nearly all of them will be needed
}

// These constants limit the bytes that are prefetched for a trail of the current project, and for one of other projects.
const maxProjectTrailBytes, maxSharedTrailBytes = 512 << 20, 16 << 20

// programOf returns the program name under which the paths that a command accesses (its trail) are stored. For a shell
// command line, that is its first word. The name of a program with a relative path begins with "./".
func programOf(c *proc.Command) string {
	word := firstWord(c)
	if len(c.Argv) > 2 && strings.HasSuffix(c.Argv[0], "sh") && c.Argv[1] == "-c" {
		word = firstWord(&proc.Command{Shell: c.Argv[2]})
	}
	if strings.Contains(word, "/") && !path.IsAbs(word) {
		return "./" + path.Base(word)
	}
	return path.Base(word)
}

// Programs returns the names of all programs that a command or shell line starts. Sandboxes.Snapshot uses them to find
// the files that these programs will probably open first.
func Programs(argv []string, line string) (all []string) {
	all = append(all, programOf(&proc.Command{Argv: argv, Shell: line}))
	if len(argv) > 2 && strings.HasSuffix(argv[0], "sh") && argv[1] == "-c" {
		line = argv[2]
	} else if len(argv) > 0 {
		line = ""
	}
	for _, part := range strings.FieldsFunc(line, func(c rune) bool { return strings.ContainsRune("|;&()`\n", c) }) {
		all = append(all, programOf(&proc.Command{Shell: part}))
	}
	return slices.DeleteFunc(all, func(name string) bool { return !programNameRegexp().MatchString(name) })
}

// firstWord returns the program with which a command begins, as the command spells it.
func firstWord(c *proc.Command) string {
	word := c.Shell
	if len(c.Argv) > 0 {
		word = c.Argv[0]
	}
	word, _, _ = strings.Cut(strings.TrimSpace(word), " ")
	return word
}

// programNameRegexp matches the names of programs. Other shell words, such as assignments, would each create a file of
// recorded paths (a trail).
var programNameRegexp = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][\w.+-]{0,63}$`) })

// workDirChain returns the working directory of the commands and all its ancestors, each with a trailing slash. It
// looks them up, so that each appears in its parent's listing even if that listing hides other names.
func (f *Folder) workDirChain() (all []string) {
	for at := filepath.Join(f.dir, f.Dir()); ; at = filepath.Dir(at) {
		all = append(all, strings.TrimSuffix(at, "/")+"/")
		_, _ = f.machine.Look(at)
		if filepath.Dir(at) == at {
			return all
		}
	}
}

// programKey is the context key for the program name of a starting command; see programOf.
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
func (o *machineClient) fetchTrail(ctx context.Context, program string) (t trail, err error) {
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
func (o *machineClient) splitTrail(whole trail) (dirs []string, files trail) {
	o.mu.Lock()
	defer o.mu.Unlock()
	files.isOfProject = whole.isOfProject
	for _, at := range whole.paths {
		o.trailPaths[at] = true
		dir, isDir := strings.CutSuffix(at, "/")
		if dir = path.Join("/", dir); !isDir {
			files.paths = append(files.paths, at)
		} else if _, has := o.listings[dir]; !has {
			dirs = append(dirs, dir)
		}
	}
	return dirs, files
}

// prefetchTrail queues the small files and blocks of a trail that are missing, and returns their size in bytes. Large files
// are left out, because their transfer keeps the network busy anyway.
func (o *machineClient) prefetchTrail(files trail) (bytes int64) {
	most := int64(maxSharedTrailBytes)
	if files.isOfProject {
		most = maxProjectTrailBytes
	}
	var missing []string
	for _, at := range files.paths {
		if e, ok := o.missingFile(at); ok && e.Size <= min(maxBatchBytes, most-bytes) {
			missing, bytes = append(missing, at), bytes+e.Size
		}
	}
	o.currentPrefetcher().enqueue(missing)
	return bytes
}

// verifyTrail opens the small files and blocks of a trail that are already in the store. After a restart, the store hashes
// each piece when it is first opened, and the command should not have to wait for that.
func (o *machineClient) verifyTrail(ctx context.Context, files trail) {
	for _, at := range files.paths {
		if ctx.Err() != nil {
			return
		}
		if e, isMissing := o.missingFile(at); !isMissing && e.Path != "" {
			e.MTime += o.client.clockOffset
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
		o.unreportedTrailPaths = append(o.unreportedTrailPaths, pathValue{Path: at})
	}
}

// reportTrail asks the home to add the newly accessed system and program files to its record of the paths that a
// program accesses. If other commands are running at the same time, their paths are included too.
func (o *machineClient) reportTrail(ctx context.Context, program string) {
	o.mu.Lock()
	news := slices.DeleteFunc(o.unreportedTrailPaths, func(k pathValue) bool {
		dir, isFolder := strings.CutSuffix(k.Path, "/")
		if !isFolder {
			file, _, _, _ := parseBlockPath(k.Path)
			dir = path.Dir(file)
		}
		return !o.listings[path.Join("/", dir)].inSystemOrProgramDir
	})
	o.unreportedTrailPaths = nil
	o.mu.Unlock()
	if program != "" && len(news) > 0 {
		// The record only speeds up later commands, so errors are ignored.
		_, _, _ = o.ask(ctx, machineQuery{Kind: queryExtendTrail, Path: program, Knows: news})
	}
}

// noteOpen tells the prefetcher that a command opens a file. here says whether the file was already cached.
func (o *machineClient) noteOpen(at string, here bool) {
	switch a := o.currentPrefetcher(); {
	case a == nil || isBlockPath(at):
	case here:
		a.noteHit(at)
	case !o.isInstalledDir(path.Dir(at)):
		a.noteMiss(at)
	case o.client.linkVerdict().Far:
		a.enqueueFirst(at, o.neighboursOf(at))
	default:
		a.enqueueFirst(at, nil)
	}
}

// startPrefetch prefetches the files that commands will probably open, until the caller calls end. All commands that
// run at the same time share one prefetcher.
func (o *machineClient) startPrefetch(ctx context.Context) (end func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.numCommands++; o.numCommands == 1 {
		o.prefetcher = newPrefetcher(o, o.client, nil, nil)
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
			o.client.downloads.Range(func(g, _ any) bool {
				g.(*download).stop()
				return true
			})
		}
	}
}

// versionedEntry returns the entry with which a file's contents are requested in machine mode. Its Link holds the
// version (see versionOf). The times of e are by the home's clock.
func versionedEntry(at string, e *tree.Entry) view.Entry {
	return view.Entry{Path: at, Mode: fs.FileMode(e.Mode & 0o777), Size: e.Size, MTime: e.MTime, Link: versionOf(e)}
}

// knownFiles implements prefetchTarget. It leaves out system and program files, because a program uses few of them, and
// these are prefetched from the record of its earlier runs.
func (o *machineClient) knownFiles() (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for dir, f := range o.listings {
		for i := range f.Entries {
			if e := &f.Entries[i]; !f.inSystemOrProgramDir && e.Type() == tree.TypeFile && !e.Withheld {
				all = append(all, versionedEntry(path.Join(dir, e.Name), e))
			}
		}
	}
	slices.SortFunc(all, func(a, b view.Entry) int { return strings.Compare(a.Path, b.Path) })
	return all
}

// missingFile implements prefetchTarget.
func (o *machineClient) missingFile(at string) (e view.Entry, ok bool) {
	at, block, fileSize, isBlock := parseBlockPath(at)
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
		e = blockOf(e, block)
	}
	_, here := o.client.knownHashes(&e)
	e.MTime -= o.client.clockOffset
	return e, !here
}

// prefetchFile implements prefetchTarget. It also passes most fetched files to the kernel, so that the command can read
// them without a call to this process.
func (o *machineClient) prefetchFile(ctx context.Context, e *view.Entry) {
	if isAttributeTool(e.Path) { // once the kernel has the contents, Open cannot refuse them
		return
	}
	there := *e
	there.MTime += o.client.clockOffset
	if isBlockPath(e.Path) {
		_ = o.fetchOnce(ctx, &there, o.spillPath(&there), io.Discard)
		return
	}
	o.noteRead(e.Path)
	var text bytes.Buffer
	if err := o.fetchOnce(ctx, &there, o.spillPath(&there), &text); err != nil || int64(text.Len()) != e.Size || !o.mayOfferToKernel(e.Path) {
		return
	}
	if is, err := parseVersion(&there); err == nil {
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
