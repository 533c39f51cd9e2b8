package carry

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/steal/core"
)

// A Locator tells the scheduler of a job which files its tasks read, as far as their arguments name them, and which peers have these already: see
// core.Files. Peers tell it when a command of theirs begins, if there are more. Its methods may be called concurrently.
type Locator struct {
	folder *Folder

	mu          sync.Mutex // guards what follows
	notify      func([]core.Files)
	filesByTask map[uint64][]fileVersion // by task
	tasksByFile map[fileVersion][]uint64 // tasks
	peersByFile map[fileVersion]map[core.PeerID]bool
	peers       []core.PeerID // in the order in which they came, so that lists of them have one

	endedMu sync.Mutex // guards ended; held for a moment only
	ended   []uint64   // tasks that are to be forgotten
}

// A version of a file is what a peer has.
type fileVersion struct {
	path        string
	size, mtime int64
}

const (
	// minLocatedSize is from how many bytes on it matters where a file is: less travels in the time of a few questions.
	minLocatedSize = 64 << 10
	// maxLocated bounds the tasks that a Locator knows, and the files. Others go anywhere.
	maxLocated = 100_000
	// maxPeers bounds those of one job that are told apart.
	maxPeers = 256
)

func newLocator(f *Folder) *Locator {
	return &Locator{folder: f, filesByTask: make(map[uint64][]fileVersion), tasksByFile: make(map[fileVersion][]uint64), peersByFile: make(map[fileVersion]map[core.PeerID]bool)}
}

// Locate returns the folder's Locator. tell gets what has changed of tasks without an outcome, one call after the other. It may block, and must not call Add.
func (f *Folder) Locate(tell func([]core.Files)) *Locator {
	f.locator.mu.Lock()
	defer f.locator.mu.Unlock()
	f.locator.notify = tell
	return f.locator
}

// Add tells of a task before it can start. words are its arguments, or parts of them; those that name no file have no meaning.
func (l *Locator) Add(task uint64, words []string) {
	l.mu.Lock()
	full := len(l.filesByTask) >= maxLocated
	l.mu.Unlock()
	if full {
		return
	}
	var reads []fileVersion
	for _, w := range words {
		if v, ok := l.lookUp(w); ok && !slices.Contains(reads, v) {
			reads = append(reads, v)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeEnded()
	l.removeTask(task)
	if len(reads) == 0 {
		return
	}
	l.filesByTask[task] = reads
	for _, v := range reads {
		l.tasksByFile[v] = append(l.tasksByFile[v], task)
	}
	l.notify([]core.Files{l.taskFiles(task)})
}

// Again tells another scheduler, which gets the tasks anew, which peers have said what they have.
func (l *Locator) Again() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.peers) > 0 {
		l.notify([]core.Files{{At: slices.Clone(l.peers)}})
	}
}

// lookUp looks a file up.
func (l *Locator) lookUp(word string) (v fileVersion, ok bool) {
	path := word
	if filepath.IsAbs(path) {
		var err error
		if path, err = filepath.Rel(l.folder.dir, path); err != nil {
			return v, false
		}
	} else {
		path = filepath.Join(l.folder.Dir(), path)
	}
	if word == "" || len(word) > maxPathLen || !filepath.IsLocal(path) {
		return v, false
	}
	info, err := l.folder.root.Lstat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() < minLocatedSize {
		return v, false
	}
	return fileVersion{filepath.ToSlash(path), info.Size(), info.ModTime().UnixNano()}, true
}

// relativePath returns where in the folder a peer's path is. Peers that see all of this machine say where it is there.
func (l *Locator) relativePath(path string) string {
	if l.folder.machine == nil {
		return path
	}
	if at, err := filepath.Rel(l.folder.dir, filepath.Join("/", path)); err == nil {
		return at
	}
	return path
}

// Ended forgets a task that has its outcome. It does not block.
func (l *Locator) Ended(task uint64) {
	l.endedMu.Lock()
	defer l.endedMu.Unlock()
	l.ended = append(l.ended, task)
}

// removeEnded carries that out. The caller has mu.
func (l *Locator) removeEnded() {
	l.endedMu.Lock()
	ended := l.ended
	l.ended = nil
	l.endedMu.Unlock()
	for _, t := range ended {
		l.removeTask(t)
	}
}

func (l *Locator) removeTask(task uint64) {
	for _, v := range l.filesByTask[task] {
		if l.tasksByFile[v] = slices.DeleteFunc(l.tasksByFile[v], func(t uint64) bool { return t == task }); len(l.tasksByFile[v]) == 0 {
			delete(l.tasksByFile, v)
		}
	}
	delete(l.filesByTask, task)
}

// taskFiles says what is known of a task. The caller has mu.
func (l *Locator) taskFiles(task uint64) core.Files {
	f := core.Files{Span: core.Span{Lo: task, Hi: task + 1}}
	for _, v := range l.filesByTask[task] {
		f.Bytes += v.size
	}
	for _, p := range l.peers {
		if !slices.ContainsFunc(l.filesByTask[task], func(v fileVersion) bool { return !l.peersByFile[v][p] }) {
			f.At = append(f.At, p)
		}
	}
	return f
}

// wantsFlag is 1 if there are tasks to place. A single one is where it is.
func (l *Locator) wantsFlag() byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.notify != nil && len(l.filesByTask) > 1 {
		return 1
	}
	return 0
}

// recordCached records that a peer has files, also such as have yet to come home.
func (l *Locator) recordCached(p core.PeerID, files []view.Entry) {
	if p == "" || strings.ContainsAny(string(p), " \n") {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeEnded()
	if !slices.Contains(l.peers, p) {
		if len(l.peers) >= maxPeers {
			return
		}
		l.peers = append(l.peers, p)
	}
	var tasks []uint64
	for _, e := range files {
		v := fileVersion{l.relativePath(e.Path), e.Size, e.MTime}
		if l.peersByFile[v] == nil {
			if len(l.peersByFile) >= maxLocated {
				continue
			}
			l.peersByFile[v] = make(map[core.PeerID]bool)
		}
		if !l.peersByFile[v][p] {
			l.peersByFile[v][p] = true
			tasks = append(tasks, l.tasksByFile[v]...)
		}
	}
	slices.Sort(tasks)
	var news []core.Files
	for _, t := range slices.Compact(tasks) {
		news = append(news, l.taskFiles(t))
	}
	news = append(news, core.Files{At: []core.PeerID{p}}) // what comes before may reach the scheduler bit by bit
	if l.notify != nil && len(l.filesByTask) > 0 {
		l.notify(news)
	}
}
