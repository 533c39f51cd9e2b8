package folder

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/steal/core"
)

// A Locator tells a job's scheduler which large files each task reads, and which peers have already cached them (see
// core.Files). It knows only the files that a task's arguments name. Peers report their cached files when they run a
// command, if the job has more tasks to place. Its methods may be called concurrently.
type Locator struct {
	folder *Folder

	mu          sync.Mutex // guards the fields below, up to peers
	notify      func([]core.Files)
	filesByTask map[uint64][]fileVersion
	tasksByFile map[fileVersion][]uint64
	peersByFile map[fileVersion]map[core.PeerID]bool
	// peers lists the peers that have reported cached files, in the order of their first report, which keeps lists of
	// peers deterministic.
	peers []core.PeerID

	endedMu    sync.Mutex // guards ended, and is only held briefly
	endedTasks []uint64   // finished tasks that removeEnded has yet to remove
}

// A fileVersion identifies a version of a file that a peer may have cached.
type fileVersion struct {
	path        string
	size, mtime int64
}

const (
	// maxLocatorEntries limits the tasks, and the files, that a Locator tracks. Further tasks are placed regardless of their
	// files.
	maxLocatorEntries = 100_000
	// maxPeers limits the peers that a Locator tracks.
	maxPeers = 256
)

func newLocator(f *Folder) *Locator {
	return &Locator{folder: f, filesByTask: make(map[uint64][]fileVersion), tasksByFile: make(map[fileVersion][]uint64), peersByFile: make(map[fileVersion]map[core.PeerID]bool)}
}

// Locate returns the Folder's Locator, which calls tell with updates about unfinished tasks. The calls are never
// concurrent. tell may block, but must not call Add.
func (f *Folder) Locate(tell func([]core.Files)) *Locator {
	f.locator.mu.Lock()
	defer f.locator.mu.Unlock()
	f.locator.notify = tell
	return f.locator
}

// Add registers a task before it can start. words are its arguments, or parts of them. Words that do not name a file
// are ignored.
func (l *Locator) Add(task uint64, words []string) {
	l.mu.Lock()
	full := len(l.filesByTask) >= maxLocatorEntries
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

// Again repeats which peers have reported their cached files. It is for a new scheduler, to which the caller adds the
// tasks again.
func (l *Locator) Again() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.peers) > 0 {
		l.notify([]core.Files{{At: slices.Clone(l.peers)}})
	}
}

// lookUp returns the current version of the file that word names, if that is a large file in the carried directory.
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
	if word == "" || len(word) > wire.MaxPathLen || !filepath.IsLocal(path) {
		return v, false
	}
	info, err := l.folder.root.Lstat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() < wire.MinSizeForLocality {
		return v, false
	}
	return fileVersion{filepath.ToSlash(path), info.Size(), info.ModTime().UnixNano()}, true
}

// relativePath converts a path that a peer has reported to a path relative to the carried directory. In machine mode,
// peers report paths from the root of the file system.
func (l *Locator) relativePath(path string) string {
	if l.folder.machine == nil {
		return path
	}
	if at, err := filepath.Rel(l.folder.dir, filepath.Join("/", path)); err == nil {
		return at
	}
	return path
}

// Ended removes a task that has its outcome. It does not block.
func (l *Locator) Ended(task uint64) {
	l.endedMu.Lock()
	defer l.endedMu.Unlock()
	l.endedTasks = append(l.endedTasks, task)
}

// removeEnded removes the tasks that Ended has queued. The caller holds mu.
func (l *Locator) removeEnded() {
	l.endedMu.Lock()
	ended := l.endedTasks
	l.endedTasks = nil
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

// taskFiles returns the total size of a task's files, and the peers that have all of them. The caller holds mu.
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

// wantsCachedFilesFlag returns wire.WantsCachedFiles if there are several tasks to place, and otherwise 0. A single
// task is already running by the time its peer could report.
func (l *Locator) wantsCachedFilesFlag() byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.notify != nil && len(l.filesByTask) > 1 {
		return 1
	}
	return 0
}

// recordCached records that a peer has cached some files, and tells the scheduler about the tasks that read them. The
// files may include results that have not arrived at home yet.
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
			if len(l.peersByFile) >= maxLocatorEntries {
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
	// This last element marks the end of the peer's report, which may reach the scheduler in parts.
	news = append(news, core.Files{At: []core.PeerID{p}})
	if l.notify != nil && len(l.filesByTask) > 0 {
		l.notify(news)
	}
}
