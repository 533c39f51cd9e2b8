package folder

import (
	"fmt"
	"hash/fnv"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// tempPrefix begins the names of temporary files, which are result files without their final name yet, or files that
// are about to be removed. The rest of a name is TIME-MACHINE-PID-FOLDER-NUMBER, where TIME is in seconds since 1970.
// Earlier releases leave out MACHINE and PID.
//
// A process that is killed leaves such files behind. So each Folder lists the directories in which it creates such
// files in a record in the user's cache directory, and the next Open cleans up the directories of processes that have
// ended.
const tempPrefix = ".filch-new-"

// tempFileTTL is the age at which a temporary file is deleted even if its process may still exist.
const tempFileTTL = 24 * time.Hour

// machineID identifies the set of processes in which this one can look up a PID.
var machineID = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	h := fnv.New64a()
	_, _ = h.Write([]byte(host + namespace))
	return strconv.FormatUint(h.Sum64(), 36)
})

// tempNameTag returns the part of a temporary name that identifies this process and this Folder.
func (f *Folder) tempNameTag() string {
	return fmt.Sprintf("%s-%d-%s", machineID(), os.Getpid(), f.tempNameID)
}

// tagProcessHasExited reports whether owner begins with the tempNameTag of a process that is known to have exited.
func tagProcessHasExited(owner string) bool {
	rest, ok := strings.CutPrefix(owner, machineID()+"-")
	number, _, _ := strings.Cut(rest, "-")
	pid, err := strconv.Atoi(number)
	if !ok || err != nil || pid <= 0 {
		return false
	}
	return syscall.Kill(pid, 0) == syscall.ESRCH
}

// isStaleTempName reports whether a name is that of a temporary file which no process can need.
func isStaleTempName(name string) bool {
	rest, ok := strings.CutPrefix(name, tempPrefix)
	if !ok {
		return false
	}
	at, owner, _ := strings.Cut(rest, "-")
	began, err := strconv.ParseInt(at, 10, 64)
	return err == nil && (time.Since(time.Unix(began, 0)) > tempFileTTL || tagProcessHasExited(owner))
}

// newTempPath returns a new temporary name in a directory. The first call for a directory also deletes the stale
// temporary files in it.
func (f *Folder) newTempPath(d *delivery, dir string) string {
	if _, known := f.sweptDirs.LoadOrStore(dir, true); !known {
		f.sweep(d, dir)
		if d.target == toDirectory {
			f.recordStagingDir(filepath.Join(f.dir, dir))
		}
	}
	d.numTempNames++
	return path.Join(dir, fmt.Sprintf("%s%d-%s-%d", tempPrefix, time.Now().Unix(), f.tempNameTag(), d.numTempNames))
}

// A process sweeps a directory with minNamesOfLargeDir names at most once in largeDirSweepInterval, because a "filch exec" for
// each of its files would take quadratic time. Open still deletes the recorded files of every killed process.
const minNamesOfLargeDir, largeDirSweepInterval = 1000, time.Minute

// largeDirSweeps holds the time.Time of each large directory's latest sweep, by absolute path.
var largeDirSweeps sync.Map

// sweep deletes the stale temporary files in a directory that is about to get new ones.
func (f *Folder) sweep(d *delivery, dir string) {
	at, isRecorded := filepath.Join(f.dir, dir), d.target == toDirectory && stagingRecordDir() != ""
	if latest, ok := largeDirSweeps.Load(at); ok && isRecorded && time.Since(latest.(time.Time)) < largeDirSweepInterval {
		return
	}
	root, err := d.tx.Dir(dir)
	if err == nil && removeStaleTempFiles(root) >= minNamesOfLargeDir && isRecorded {
		largeDirSweeps.Store(at, time.Now())
	}
}

// removeStaleTempFiles deletes the temporary files in a directory that no process needs. It returns how many names it has read.
func removeStaleTempFiles(dir *os.Root) (numNames int) {
	d, err := dir.Open(".")
	if err != nil {
		return 0
	}
	defer d.Close()
	names, _ := d.Readdirnames(-1)
	for _, name := range names {
		if isStaleTempName(name) {
			_ = dir.Remove(name)
		}
	}
	return len(names)
}

// stagingRecordDir returns the directory with the records of where each Folder has created temporary files. A record is
// named after its Folder's tempNameTag. The result is "" if the user has no cache directory. Stale temporary files are
// then deleted only when the next results arrive in their directory.
func stagingRecordDir() string {
	cache, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(cache, "filch", "staging")
}

// recordStagingDir adds a directory to the file that records where f has created temporary files. In that record, each
// path ends with a NUL byte.
func (f *Folder) recordStagingDir(dir string) {
	records := stagingRecordDir()
	if records == "" || os.MkdirAll(records, 0o700) != nil {
		return
	}
	if file, err := os.OpenFile(filepath.Join(records, f.tempNameTag()), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		_, _ = file.WriteString(dir + "\x00")
		file.Close()
	}
}

// forgetStaging deletes the file that records where f has created temporary files.
func (f *Folder) forgetStaging() {
	if records := stagingRecordDir(); records != "" {
		_ = os.Remove(filepath.Join(records, f.tempNameTag()))
	}
}

// removeAbandonedTempFiles deletes the temporary files and placeholders that killed processes of this user have left behind.
func removeAbandonedTempFiles() {
	records := stagingRecordDir()
	entries, _ := os.ReadDir(records)
	for _, e := range entries {
		if !tagProcessHasExited(e.Name()) {
			continue
		}
		record := filepath.Join(records, e.Name())
		if e.Type() == os.ModeSymlink {
			removeAbandonedPlaceholder(record)
		} else {
			sweepRecordedDirs(record)
		}
		_ = os.Remove(record)
	}
}

// sweepRecordedDirs deletes the stale temporary files in the directories that a record lists.
func sweepRecordedDirs(record string) {
	text, _ := os.ReadFile(record)
	for dir := range strings.SplitSeq(string(text), "\x00") {
		if root, err := os.OpenRoot(dir); err == nil {
			removeStaleTempFiles(root)
			root.Close()
		}
	}
}
