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

// This file has the trail of a program: what its commands have looked into on other nodes, beside the project. That are folders, which end in a slash, and files, in the
// order of their first use. Nodes report it, and the home keeps it in the user's cache. A node that begins with a program gets the trail, and asks for all that it lacks
// together. Without it the first start of python3 takes a hundred round trips.

const (
	// maxTrailPaths bounds the paths of a trail.
	maxTrailPaths = 2000
	// maxTrailBytes bounds what is fetched ahead because of a trail, bytes: some of it may be of no use.
	maxTrailBytes = 16 << 20
	// trailDir is in the user's cache.
	trailDir = "filch/programs"
)

// programOf returns by which name a trail is kept, "" for none: a program of the project is hardly started on many nodes. Of a line for a shell it is the first word.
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

// Programs returns by which names what a command opens may be known, for Sandboxes.Snapshot: those of all programs that a line for a shell starts.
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

// firstWord returns the program with which a command begins, as the command names it.
func firstWord(c *proc.Command) string {
	word := c.Shell
	if len(c.Argv) > 0 {
		word = c.Argv[0]
	}
	word, _, _ = strings.Cut(strings.TrimSpace(word), " ")
	return word
}

// programNameRegexp is what programs are called. Other words of shells, as assignments, would make a file each.
var programNameRegexp = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][\w.+-]{0,63}$`) })

// loadTrail returns the trail of a program, and where it is kept; "": nowhere.
func loadTrail(program string) (trail []string, file string) {
	cache, err := os.UserCacheDir()
	if err != nil || !programNameRegexp().MatchString(program) {
		return nil, ""
	}
	file = filepath.Join(cache, trailDir, program)
	text, _ := os.ReadFile(file) // else there is none yet
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' }), file
}

// workDirChain returns the folder of the commands, and those on the way there. They are in the lists of the folders above them from now on, also where these tell no other names.
func (f *Folder) workDirChain() (all []string) {
	for at := filepath.Join(f.dir, f.Dir()); ; at = filepath.Dir(at) {
		all = append(all, strings.TrimSuffix(at, "/")+"/")
		_, _ = f.machine.Look(at)
		if filepath.Dir(at) == at {
			return all
		}
	}
}

// trailFor returns the trail of a program: what a command will probably look into.
func (f *Folder) trailFor(program string) []string {
	if s := f.snapshotOf(); s != nil {
		return s.Trail
	}
	trail, _ := loadTrail(program)
	return trail
}

// trailMu has one trail written at a time.
var trailMu sync.Mutex

// extendTrail adds to the trail of a program.
func (f *Folder) extendTrail(program string, news []pathValue) {
	if f.snapshotOf() != nil {
		return // it has no other files than those of its trail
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
		return // without a trail nodes ask for one thing after the other
	}
	_, err = file.WriteString(strings.Join(trail, "\n") + "\n")
	if errors.Join(err, file.Close()) != nil || os.Rename(file.Name(), at) != nil {
		os.Remove(file.Name())
	}
}

// programKey is in the context of a command that begins: the name of its trail.
type programKey struct{}

// programNeedingTrail returns the program of a command, if the home has not sent its trail yet; else "".
func (o *machineClient) programNeedingTrail(ctx context.Context) string {
	program, _ := ctx.Value(programKey{}).(string)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.hasTrail[program] {
		return ""
	}
	return program
}

// acceptTrail returns the folders of a trail of which the lists are not here, and its files.
func (o *machineClient) acceptTrail(program string, trail []string) (folders, files []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hasTrail[program] = true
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

// prefetchTrail has small files come that the command will open. Of large ones the line is busy anyway.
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

// addToTrail notes that a command looks into a folder or file.
func (o *machineClient) addToTrail(at string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.trailPaths[at] {
		o.trailPaths[at] = true
		o.unreported = append(o.unreported, pathValue{Path: at})
	}
}

// reportTrail has the home add to the trail of a program what its first command here has looked into. If others run meanwhile, that may be theirs.
func (o *machineClient) reportTrail(ctx context.Context, program string) {
	o.mu.Lock()
	news := slices.DeleteFunc(o.unreported, func(k pathValue) bool {
		dir, isFolder := strings.CutSuffix(k.Path, "/")
		if !isFolder {
			dir = path.Dir(k.Path)
		}
		return !o.listings[path.Join("/", dir)].installed
	})
	o.unreported = nil
	o.mu.Unlock()
	if program != "" && len(news) > 0 {
		_, _, _ = o.ask(ctx, machineQuery{Kind: queryTrail, Path: program, Knows: news}) // if the home is away it does without
	}
}

// noteOpen takes in that a command reads a file. here: it need not wait.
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

// startPrefetch has files come that commands will probably open, until the caller calls end. All commands that run meanwhile share what it does.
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

// versionedEntry returns what the home is asked for to get the contents of a file. e is in the time of the home.
func versionedEntry(at string, e *tree.Entry) view.Entry {
	return view.Entry{Path: at, Mode: fs.FileMode(e.Mode & 0o777), Size: e.Size, MTime: e.MTime, Link: versionOf(e)}
}

// knownFiles implements taker. Of a program that is installed few files are of use: see loadTrail.
func (o *machineClient) knownFiles() (all []view.Entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for dir, f := range o.listings {
		for i := range f.Entries {
			if e := &f.Entries[i]; !f.installed && e.Type() == tree.TypeFile && !e.Withheld {
				all = append(all, versionedEntry(path.Join(dir, e.Name), e))
			}
		}
	}
	slices.SortFunc(all, func(a, b view.Entry) int { return strings.Compare(a.Path, b.Path) })
	return all
}

// missingFile implements taker.
func (o *machineClient) missingFile(at string) (e view.Entry, ok bool) {
	o.mu.Lock()
	entries := o.listings[path.Dir(at)].Entries
	o.mu.Unlock()
	i, ok := tree.Find(entries, path.Base(at))
	if !ok || entries[i].Type() != tree.TypeFile || entries[i].Withheld || entries[i].Size == 0 {
		return e, false
	}
	e = o.requestEntry(at, &entries[i])
	_, here := o.client.knownHashes(&e)
	e.MTime -= o.client.clockOffset
	return e, !here
}

// prefetchFile implements taker. The kernel gets what it fetches, so that the command does not ask this process. Of some files it does, which tells how far it has got.
func (o *machineClient) prefetchFile(ctx context.Context, e *view.Entry) {
	there := *e
	there.MTime += o.client.clockOffset
	o.noteRead(e.Path)
	var text bytes.Buffer
	if err := o.fetchOnce(ctx, &there, o.spillPath(&there), &text); err != nil || o.offerToKernel == nil || int64(text.Len()) != e.Size || o.numOffered.Add(1)%unofferedEvery == 0 {
		return
	}
	if is, err := parseVersion(&there); err == nil {
		is = o.toLocalTime(is)
		o.offerToKernel(e.Path, &is, text.Bytes())
	}
}

// unofferedEvery is of how many files that come ahead the command asks for one.
const unofferedEvery = 16

// isLowOnSpace implements taker: the store makes room, and drops what was not used for the longest time.
func (o *machineClient) isLowOnSpace() bool { return false }
