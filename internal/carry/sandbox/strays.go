package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file finds stray files: those that a command in directory mode writes outside the carried directory, in places that are
// deleted with its sandbox. These are its HOME, and the directories above a copy. Such a command runs again at home. If it
// cannot, it fails, and the home keeps the strays with its other files. TMPDIR and caches hold no results, unless a result links to them.

// tempDirName is the name of a command's TMPDIR within its scratch directory.
const tempDirName = ".filch-tmp"

var errStrayFile = errors.New("the command writes this file outside its directory, and other nodes copy back only that directory")

// runNoticingStrays executes c in the sandbox. If c leaves a stray file, that is the first of the result's Needs.
func (b *pooledSandbox) runNoticingStrays(ctx context.Context, r *proc.Runner, c proc.Command) view.Result {
	copied, isCopy := b.sandbox.(*copiedSandbox)
	if mounted, ok := b.sandbox.(*mountedSandbox); ok && len(b.NodeDirs) == 0 && b.keptAttempt == nil {
		if at := b.pathAboveMount(ctx, mounted, &c); at != "" {
			return view.Result{Result: notStartedResult(sendHome(fmt.Errorf("%s: %w", at, errPathAbove)))}
		}
	}
	home, homeInside := scratchHomeOf(&c), ""
	if isCopy && c.Within != nil {
		home, homeInside = copied.confinedHome(), proc.ConfinedHome
		if err := copied.emptyConfinedHome(); err != nil {
			return view.Result{Result: cannotRunResult(err)}
		}
	}
	if b.keptAttempt != nil { // the scratch directory is set aside
		home = ""
	}
	if err := separateTempDir(&c, home, cmp.Or(homeInside, home), b.user); err != nil {
		return view.Result{Result: cannotRunResult(err)}
	}
	if isCopy {
		copied.removeStrays()
	}
	res := b.sandbox.Run(ctx, r, c)
	if len(res.Needs) > 0 || res.State == task.Cancelled || errors.As(res.Err, new(*proc.Failure)) {
		return res
	}
	strays := filesBelow(home, "~", func(at string) bool { return machine.IsInternalName(path.Base(at)) || machine.IsCacheInHome(at) })
	strays = append(strays, linkedScratchFiles(res.Changes, home, cmp.Or(homeInside, home))...)
	if isCopy {
		isCopyItself := func(at string) bool { return filepath.Join(copied.outerDir, at) == copied.Dir }
		strays = append(strays, filesBelow(copied.outerDir, outsidePrefix, isCopyItself)...)
	}
	if len(strays) > 0 {
		name := strays[0].Path
		if strings.HasPrefix(name, outsidePrefix) {
			name, _ = filepath.Rel(filepath.Join(copied.Dir, c.Dir), strays[0].File) // both paths are absolute
		}
		res.Needs = []view.Need{{Path: name, Why: errStrayFile}}
		res.HasFinished, res.Changes, res.Abandoned = true, nil, append(res.Changes, strays...)
	}
	return res
}

var (
	errPathAbove = errors.New("the command names this path above its directory, and other nodes get only that directory: name it with --send or --fetch")

	upwardPath    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:^|[\s"'<>=])((?:\.\./)+[\w.-]*)`) })
	changeOfDir   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\b(cd|pushd|chdir|setwd)\b|\s-C`) })
	scriptEndings = []string{".sh", ".bash", ".py", ".R", ".pl", ".rb", ".jl"}
)

// pathAboveMount returns a relative path that leads out of the carried directory, and that a command line or one of its scripts
// names, or "". Above a mount lie this machine's own directories, where a result would stay unnoticed. A command that changes its
// directory may mean another path, and does not count.
func (b *pooledSandbox) pathAboveMount(ctx context.Context, mounted *mountedSandbox, c *proc.Command) string {
	line, dir := strings.Join(c.Argv, " ")+" "+c.Shell, filepath.ToSlash(c.Dir)
	text := line
	for _, word := range strings.Fields(line) {
		e, ok := b.filesByPath[path.Join(dir, word)]
		if !ok || !e.Mode.IsRegular() || e.Size > maxScannedFileSize || !slices.Contains(scriptEndings, path.Ext(word)) {
			continue
		}
		if file, err := mounted.open(ctx, e); err == nil { // after an error, the command cannot read it either
			script, _ := io.ReadAll(io.NewSectionReader(file, 0, e.Size))
			file.Close()
			text += "\n" + commentRegexp().ReplaceAllString(string(script), "")
		}
		break // later scripts are usually inputs
	}
	if !strings.Contains(text, "../") || changeOfDir().MatchString(text) {
		return ""
	}
	for _, match := range upwardPath().FindAllStringSubmatch(text, -1) {
		if !filepath.IsLocal(path.Join(dir, match[1])) {
			return match[1]
		}
	}
	return ""
}

// linkedScratchFiles returns the files in TMPDIR and in caches to which symbolic links among the changes point, because these
// links would arrive without their targets. The command sees the directory home at the path homeInside.
func linkedScratchFiles(changes []view.Change, home, homeInside string) (all []view.Change) {
	for _, target := range slices.Sorted(maps.Keys(linkTargets(changes, nil))) {
		target, isInside := strings.CutPrefix(target, homeInside+"/")
		if home == "" || !isInside {
			continue
		}
		isUnrelated := func(at string) bool {
			return at != "." && !strings.HasPrefix(target+"/", at+"/") && !strings.HasPrefix(at, target+"/")
		}
		all = append(all, filesBelow(home, "~", isUnrelated)...)
	}
	return all
}

// outsidePrefix is the directory in which the home keeps the strays from above a copy, each under its absolute path.
const outsidePrefix = "outside"

// resultForStrays returns the result that sends a command home because of a stray file. ok is false if it has left none.
func resultForStrays(ran *view.Result) (res proc.Result, ok bool) {
	if len(ran.Needs) == 0 || ran.Needs[0].Why != errStrayFile {
		return res, false
	}
	return replaceResultWithError(&ran.Result, sendHome(fmt.Errorf("%s: %w", ran.Needs[0].Path, errStrayFile))), true
}

// provideScratch gives a command its scratch directory, unless it is confined to its sandbox. See Place.MakeScratch.
func (at *Place) provideScratch(c *proc.Command) (remove func(), err error) {
	if at.MakeScratch == nil || c.Within != nil {
		return func() {}, nil
	}
	dir, remove, err := at.MakeScratch(c.User)
	if err != nil {
		return nil, fmt.Errorf("cannot create a scratch directory for a command: %w", err)
	}
	c.Env = withoutPWD(withScratchDir(c.Env, dir), "PWD="+dir)
	return remove, nil
}

// scratchHomeOf returns the HOME of a command if that is its scratch directory, which PWD names. Otherwise it returns "".
func scratchHomeOf(c *proc.Command) string {
	for _, kv := range c.Env {
		if home, ok := strings.CutPrefix(kv, "HOME="); ok && c.Within == nil && slices.Contains(c.Env, "PWD="+home) {
			return home
		}
	}
	return ""
}

// separateTempDir gives a command a TMPDIR of its own, if that is its HOME so far. The command sees the directory home at
// the path homeInside.
func separateTempDir(c *proc.Command, home, homeInside string, owner *proc.User) error {
	i := slices.Index(c.Env, "TMPDIR="+homeInside)
	if home == "" || i < 0 {
		return nil
	}
	c.Env = slices.Clone(c.Env)
	c.Env[i] += "/" + tempDirName
	return makeOwnedDir(filepath.Join(home, tempDirName), owner)
}

// makeOwnedDir creates a private directory for owner, or for this process's user if owner is nil, unless it exists.
func makeOwnedDir(dir string, owner *proc.User) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil || owner == nil {
		return err
	}
	return os.Lchown(dir, int(owner.UID), int(owner.GID))
}

// filesBelow returns the regular files below dir as new files with paths below prefix. It skips the relative paths for which
// isSkipped returns true, with all that they contain. dir may be "".
func filesBelow(dir, prefix string, isSkipped func(at string) bool) (all []view.Change) {
	if dir == "" {
		return nil
	}
	_ = fs.WalkDir(os.DirFS(dir), ".", func(at string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
		case isSkipped(at) && d.IsDir():
			return fs.SkipDir
		case isSkipped(at) || !d.Type().IsRegular():
		default:
			if info, err := d.Info(); err == nil {
				e := view.Entry{Path: path.Join(prefix, at), Mode: info.Mode().Perm(), Size: info.Size(), MTime: info.ModTime().UnixNano()}
				all = append(all, view.Change{Entry: e, Op: view.Created, File: filepath.Join(dir, at)})
			}
		}
		return nil
	})
	return all
}

// makeParents creates outerDir, and below it a directory for each ancestor of the carried directory at homePath. It returns the
// path for the copy, from which no relative path that is valid at home leads out of outerDir.
func makeParents(outerDir, homePath string, owner *proc.User) (dir string, err error) {
	dir = outerDir
	for name := range strings.FieldsFuncSeq(homePath, func(r rune) bool { return r == '/' || r == '\\' }) {
		if !filepath.IsLocal(name) || name == "." {
			continue
		}
		if err := makeOwnedDir(dir, owner); err != nil {
			return "", err
		}
		dir = filepath.Join(dir, name)
	}
	return dir, nil
}

// removeStrays deletes what earlier commands have left in the directories above the copy.
func (s *copiedSandbox) removeStrays() {
	if s.outerDir == "" {
		return
	}
	root, err := os.OpenRoot(s.outerDir)
	if err != nil {
		return
	}
	defer root.Close()
	at, _ := filepath.Rel(s.outerDir, s.Dir)
	for ; at != "."; at = filepath.Dir(at) {
		entries, _ := fs.ReadDir(root.FS(), filepath.ToSlash(filepath.Dir(at)))
		for _, e := range entries {
			if e.Name() != filepath.Base(at) {
				_ = root.RemoveAll(filepath.Join(filepath.Dir(at), e.Name())) // a leftover sends the next command home
			}
		}
	}
}
