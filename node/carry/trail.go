package carry

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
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
// stores them in the user's cache directory. A peer that starts a program gets its trail, and requests everything that
// it lacks at once. Without a trail, the first start of python3 takes a hundred round trips.

const (
	// maxTrailPaths limits the paths in a trail, the record of the files and directories that a program accesses.
	maxTrailPaths = 2000
	// maxTrailBytes limits the bytes that are prefetched because a program has used them before, since some of these
	// files may not be needed.
	maxTrailBytes = 16 << 20
	// trailDir is the directory with the records of the paths that each program accesses (trails), relative to the
	// user's cache directory.
	trailDir = "filch/programs"
)

// programOf returns the program name under which the paths that a command accesses (its trail) are stored. For a shell
// command line, that is its first word. It returns "" for a program with a relative path, since a program of the
// project is rarely started on many nodes.
func programOf(c *proc.Command) string {
	word := firstWord(c)
	if len(c.Argv) > 2 && strings.HasSuffix(c.Argv[0], "sh") && c.Argv[1] == "-c" {
		word = firstWord(&proc.Command{Shell: c.Argv[2]})
	}
	if strings.Contains(word, "/") && !path.IsAbs(word) {
		return ""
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

// loadTrail returns the paths that a program has accessed before (its trail), and the file that stores them. The path
// is "" if no trail can be stored.
func loadTrail(program string) (trail []string, file string) {
	cache, err := os.UserCacheDir()
	if err != nil || !programNameRegexp().MatchString(program) {
		return nil, ""
	}
	file = filepath.Join(cache, trailDir, program)
	text, _ := os.ReadFile(file) // an error means that no paths are recorded for the program yet
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' }), file
}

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

// trailFor returns the paths that a command of a program will probably access. A snapshot has one such list for all
// programs.
func (f *Folder) trailFor(program string) []string {
	if s := f.servedSnapshot(); s != nil {
		return s.Trail
	}
	trail, _ := loadTrail(program)
	return trail
}

// trailMu serializes the updates of the files that record which paths each program accesses.
var trailMu sync.Mutex

// extendTrail adds to the stored record of the paths that a program accesses (its trail). Of the paths in news, it
// takes only system and program files.
func (f *Folder) extendTrail(program string, news []pathValue) {
	if f.servedSnapshot() != nil {
		return // the record belongs to the machine that the snapshot was taken from
	}
	trailMu.Lock()
	defer trailMu.Unlock()
	trail, at := loadTrail(program)
	has := make(map[string]bool)
	for _, path := range trail {
		has[path] = true
	}
	before := len(trail)
	for _, k := range news {
		if !has[k.Path] && len(trail) < maxTrailPaths && !strings.Contains(k.Path, "\n") && path.IsAbs(k.Path) && f.machine.IsInstalled(path.Clean(k.Path)) {
			has[k.Path] = true
			trail = append(trail, k.Path)
		}
	}
	if at == "" || len(trail) == before || os.MkdirAll(filepath.Dir(at), 0o700) != nil {
		return
	}
	file, err := os.CreateTemp(filepath.Dir(at), ".new-")
	if err != nil {
		return // without the recorded paths, peers just request one file after another
	}
	_, err = file.WriteString(strings.Join(trail, "\n") + "\n")
	if errors.Join(err, file.Close()) != nil || os.Rename(file.Name(), at) != nil {
		os.Remove(file.Name())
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
	if o.programsWithTrail[program] {
		return ""
	}
	return program
}

// acceptTrail records the paths that a program usually accesses (its trail), as the home has sent them. It returns the
// trail's directories that have no cached listing, and all its files.
func (o *machineClient) acceptTrail(program string, trail []string) (folders, files []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.programsWithTrail[program] = true
	for _, at := range trail {
		o.trailPaths[at] = true
		dir, isFolder := strings.CutSuffix(at, "/")
		if dir = path.Join("/", dir); !isFolder {
			files = append(files, at)
		} else if _, has := o.listings[dir]; !has {
			folders = append(folders, dir)
		}
	}
	return folders, files
}

// prefetchTrail queues for prefetching the small files among those that a program usually opens. Large files are left
// out, because their transfer keeps the network busy anyway.
func (o *machineClient) prefetchTrail(files []string) {
	left := int64(maxTrailBytes)
	files = slices.DeleteFunc(files, func(at string) bool {
		e, ok := o.missingFile(at)
		if !ok || e.Size > min(maxBatchBytes, left) {
			return true
		}
		left -= e.Size
		return false
	})
	o.mu.Lock()
	a := o.prefetcher
	o.mu.Unlock()
	if a != nil && len(files) > 0 {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.queue = append(a.queue, files...)
		a.queueChanged.Broadcast()
	}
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
			dir = path.Dir(k.Path)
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
	o.mu.Lock()
	a := o.prefetcher
	o.mu.Unlock()
	switch {
	case a == nil:
	case here:
		a.noteHit(at)
	default:
		a.noteMiss(at)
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
	o.mu.Lock()
	entries := o.listings[path.Dir(at)].Entries
	o.mu.Unlock()
	i, ok := tree.Find(entries, path.Base(at))
	if !ok || entries[i].Type() != tree.TypeFile || entries[i].Withheld || entries[i].Size == 0 {
		return e, false
	}
	e = o.entryForRequest(at, &entries[i])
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
	o.noteRead(e.Path)
	var text bytes.Buffer
	if err := o.fetchOnce(ctx, &there, o.spillPath(&there), &text); err != nil || o.offerToKernel == nil || int64(text.Len()) != e.Size || o.numKernelOfferCandidates.Add(1)%kernelOfferSkipPeriod == 0 {
		return
	}
	if is, err := parseVersion(&there); err == nil {
		is = o.toLocalTime(is)
		o.offerToKernel(e.Path, &is, text.Bytes())
	}
}

// kernelOfferSkipPeriod makes every 16th prefetched file bypass offerToKernel. The command's requests for these files tell the
// prefetcher how far the command has got.
const kernelOfferSkipPeriod = 16

// isLowOnSpace implements prefetchTarget. It returns false, because the store evicts the least recently used pieces.
func (o *machineClient) isLowOnSpace() bool { return false }
