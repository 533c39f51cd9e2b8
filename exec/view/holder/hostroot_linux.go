package holder

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file runs in the holder. It shows a folder of another machine among the files of this one, at the path that it has there.

// mountIntoHostRoot has the thread's namespace show a folder of another machine at the path at, with the working directory dir in it. Without room for it there, since
// programs need what is at that path, only parts of it are shown.
func (m *mounter) mountIntoHostRoot(n string, layers []string, at, dir string) error {
	box, err := layers[0], error(nil)
	if n != "" {
		box, err = m.mountOverlay(n, layers)
	}
	if err != nil {
		return err
	}
	parts := []string{at}
	if Hides(at) != "" {
		if parts, err = mountableParts(box, at, dir); err != nil {
			return err
		}
	}
	return wrapError("mount the files at "+at, mountParts(box, at, parts))
}

// Hides returns what a program cannot do without and would not find if a folder stood at that path; "": nothing.
func Hides(at string) string {
	home, _ := os.UserHomeDir()
	for _, needed := range append(filepath.SplitList(os.Getenv("PATH")), "/bin", "/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/tmp", "/usr", "/var/tmp", filepath.Clean(os.TempDir()), home) {
		if needed != "" && (needed == at || strings.HasPrefix(needed, strings.TrimSuffix(at, "/")+"/")) {
			return needed
		}
	}
	return ""
}

// mountableParts returns what of the folder box can stand at the path at beside the files of this machine: the working directory dir, and each outermost folder that has
// files, or is empty. Of a folder that programs need it is the files.
func mountableParts(box, at, dir string) (parts []string, err error) {
	if at == dir {
		return []string{at}, nil
	}
	names, err := os.ReadDir(box)
	if err != nil {
		return nil, err
	}
	if Hides(at) == "" && (len(names) == 0 || slices.ContainsFunc(names, func(d fs.DirEntry) bool { return !d.IsDir() })) {
		return []string{at}, nil
	}
	for _, d := range names {
		more := []string{filepath.Join(at, d.Name())}
		if d.IsDir() {
			if more, err = mountableParts(filepath.Join(box, d.Name()), more[0], dir); err != nil {
				return nil, err
			}
		}
		parts = append(parts, more...)
	}
	return parts, nil
}

// A missing part has a path of which only the beginning exists on this machine.
type missingMount struct {
	missingPath string // what follows
	sourceFD    int    // the part, an open file
	isDir       bool
}

// mountParts mounts parts of the folder box, which stands for the path at, at their paths. If there is no such path, the deepest folder of it that exists gets a copy with a
// place for the part: an empty file system in memory, on which everything that is in the folder is mounted.
func mountParts(box, at string, parts []string) error {
	extended := make(map[string][]missingMount) // by the folder that exists
	for _, path := range parts {
		within, err := filepath.Rel(at, path)
		if err != nil {
			return err
		}
		part, err := unix.Open(filepath.Join(box, within), unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return &fs.PathError{Op: "open", Path: path, Err: err}
		}
		defer unix.Close(part)
		exists, m, err := findExistingPrefix(path, part)
		if err == nil && m.missingPath != "" && isTempDir(exists) {
			// Files that appear here later have to be seen. Empty ones do no harm.
			err = m.createMountPoint(exists)
			m.missingPath = ""
		}
		if err == nil && m.missingPath == "" {
			err = bindMount(part, "", path)
		}
		if err != nil {
			return err
		}
		if m.missingPath != "" {
			extended[exists] = append(extended[exists], m)
		}
	}
	for _, exists := range slices.Backward(slices.Sorted(maps.Keys(extended))) { // a copy has what is mounted below by then
		if err := extendDir(exists, extended[exists]); err != nil {
			return err
		}
	}
	return nil
}

// findExistingPrefix finds out how much of the path exists at which a part has to be.
func findExistingPrefix(at string, part int) (exists string, m missingMount, err error) {
	var st unix.Stat_t
	if err := unix.Fstat(part, &st); err != nil {
		return "", m, err
	}
	m = missingMount{sourceFD: part, isDir: st.Mode&unix.S_IFMT == unix.S_IFDIR}
	for exists = at; ; exists, m.missingPath = filepath.Dir(exists), filepath.Join(filepath.Base(exists), m.missingPath) {
		info, err := os.Stat(exists)
		if m.missingPath == "" && !m.isDir {
			info, err = os.Lstat(exists) // a link is covered itself
		}
		isOther := err == nil && info.IsDir() != (m.isDir || m.missingPath != "") // a file in place of a folder, say: a copy of the folder around it has the part instead
		if !isOther && (err == nil || !errors.Is(err, fs.ErrNotExist)) {
			return exists, m, err
		}
	}
}

// createMountPoint makes what a part is mounted on.
func (m *missingMount) createMountPoint(root string) error {
	at := filepath.Join(root, m.missingPath)
	if m.isDir {
		return os.MkdirAll(at, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		return err
	}
	return os.WriteFile(at, nil, 0o600)
}

// bindMount mounts the folder, or a name in it, at another place.
func bindMount(folder int, name, at string) error {
	from, to := filepath.Join("/proc/self/fd", strconv.Itoa(folder), name), at
	if info, err := os.Lstat(at); err == nil && info.Mode().Type() == fs.ModeSymlink {
		if from, err := os.Stat(from); err != nil || !from.IsDir() {
			link, err := unix.Open(at, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
			if err != nil {
				return &fs.PathError{Op: "open", Path: at, Err: err}
			}
			defer unix.Close(link)
			to = filepath.Join("/proc/self/fd", strconv.Itoa(link))
		}
	}
	if err := unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return &fs.PathError{Op: "mount files at", Path: at, Err: err}
	}
	return nil
}

// isTempDir reports whether all users make files in a folder, as in /tmp.
func isTempDir(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && info.Mode()&(fs.ModeSticky|0o002) == fs.ModeSticky|0o002 || dir == filepath.Clean(os.TempDir())
}

// maxMirroredEntries is how many files a folder may have that gets a copy. Each is a mount.
const maxMirroredEntries = 1000

// extendDir mounts a copy of dir on dir, in which there is also what was missing.
func extendDir(dir string, parts []missingMount) error {
	beside, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(beside) > maxMirroredEntries {
		return fmt.Errorf("create the missing directory %s on this machine: filch needs it as a mount point, and cannot add it because %s has more than %d files", filepath.Join(dir, parts[0].missingPath), dir, maxMirroredEntries)
	}
	old, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(old)
	memory, err := mountTmpfs(dir)
	if err != nil {
		return &fs.PathError{Op: "mount a copy of", Path: dir, Err: err}
	}
	defer unix.Close(memory)
	root := filepath.Join("/proc/self/fd", strconv.Itoa(memory))
	for _, d := range beside {
		if slices.ContainsFunc(parts, func(m missingMount) bool { return strings.HasPrefix(m.missingPath+"/", d.Name()+"/") }) {
			continue
		}
		if err := mirrorEntry(old, d, filepath.Join(root, d.Name())); err != nil {
			return err
		}
	}
	for _, m := range parts {
		if err := m.createMountPoint(root); err != nil {
			return err
		}
		if err := bindMount(m.sourceFD, "", filepath.Join(root, m.missingPath)); err != nil {
			return err
		}
	}
	// What a command makes here would be lost.
	return unix.MountSetattr(memory, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
}

// mountTmpfs mounts an empty file system on dir and returns its root.
func mountTmpfs(dir string) (root int, err error) {
	kind, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(kind)
	if err = unix.FsconfigSetString(kind, "mode", "755"); err == nil {
		err = unix.FsconfigCreate(kind)
	}
	if err != nil {
		return 0, err
	}
	root, err = unix.Fsmount(kind, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV)
	if err != nil {
		return 0, err
	}
	if err = unix.MoveMount(root, "", unix.AT_FDCWD, dir, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		unix.Close(root)
		return 0, err
	}
	return root, nil
}

// mirrorEntry makes at show what d is in the folder old.
func mirrorEntry(old int, d fs.DirEntry, at string) error {
	target, err := os.Readlink(filepath.Join("/proc/self/fd", strconv.Itoa(old), d.Name()))
	switch {
	case err == nil:
		return os.Symlink(target, at)
	case d.IsDir():
		err = os.Mkdir(at, 0o755)
	default:
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if err = bindMount(old, d.Name(), at); errors.Is(err, fs.ErrNotExist) {
		err = nil // it has just gone
	}
	return err
}
