package steady

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// smallSystemTools are the programs that a small system has.
const smallSystemTools = `sh bash dash zsh basename cat chmod cmp cp cut date dd dirname echo env false flock grep head id kill ln ls mkdir mv printf pwd rm rmdir sed seq setpriv
	sleep sort stat tail tee test touch tr true uname wc`

// enterSmallSystem is a script that replaces the system directories by those below $0, hides the other installed files
// including those that the environment names, and runs its arguments. /usr comes last, because it holds the program that
// mounts. The directory of nscd gets a file, because release 331f348 cannot tell a snapshot that a private directory is
// empty, and every program would then wait for the socket.
const enterSmallSystem = `for d in /opt /snap /nix /gnu /var/lib /var/cache "$PYENV_ROOT" "$CONDA_PREFIX" "$VIRTUAL_ENV" "$GOROOT" "$GOMODCACHE" \
		"$CARGO_HOME" "$RUSTUP_HOME" "$NVM_DIR" "$JAVA_HOME" "$GEM_HOME"; do
		case $d in /usr | /usr/*) continue; esac
		test ! -d "$d" || mount -t tmpfs -o mode=755 none "$d" || exit
	done
	test ! -d /run/nscd || { mount -t tmpfs -o mode=755 none /run/nscd && : >/run/nscd/unused; } || exit
	mount --bind "$0/usr" /usr && exec "$@"`

// OnSmallSystem returns a command line that runs args in a mount namespace whose only installed programs are a shell and
// a few tools. A job that is submitted with --home gets a snapshot of all installed files, which takes many seconds on a
// developer's machine. If the test may not create a namespace, or /bin is not a link into /usr, it returns args.
func OnSmallSystem(t testing.TB, args ...string) []string {
	t.Helper()
	dir, err := smallSystem()
	if err != nil {
		t.Fatal("cannot build a small system: ", err)
	}
	if dir == "" {
		return args
	}
	if os.Geteuid() != 0 { // the capabilities were only needed for mounting
		args = slices.Concat([]string{"setpriv", "--inh-caps=-all", "--ambient-caps=-all"}, args)
	}
	unshare, _ := exec.LookPath("unshare") // smallSystem has run it
	return slices.Concat([]string{unshare}, unshareFlags(), []string{"sh", "-c", enterSmallSystem, dir}, args)
}

// unshareFlags returns the flags with which unshare lets this user mount file systems. An ordinary user needs a user
// namespace for that, and keeps their own ID in it.
func unshareFlags() []string {
	if os.Geteuid() == 0 {
		return []string{"--mount"}
	}
	return []string{"--mount", "--map-current-user", "--keep-caps"}
}

// OnEmptySystem is like OnSmallSystem, but has no installed programs at all. It needs root.
func OnEmptySystem(t testing.TB, args ...string) []string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "usr"), 0o755); err != nil {
		t.Fatal(err)
	}
	return slices.Concat([]string{"unshare", "-m", "sh", "-c", enterSmallSystem, dir}, args)
}

// smallSystem returns the directory that has the files of a small system, or "" if this machine cannot use one. The
// directory is in the private home directory, so the processes of one test binary share it.
var smallSystem = sync.OnceValues(func() (string, error) {
	cache, err := os.UserCacheDir()
	tryMount := exec.Command("unshare", append(unshareFlags(), "mount", "-t", "tmpfs", "none", "/usr")...)
	if bin, _ := filepath.EvalSymlinks("/bin"); err != nil || bin != "/usr/bin" || tryMount.Run() != nil {
		return "", nil
	}
	dir := filepath.Join(cache, "small-system")
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return "", err
	}
	part, err := os.MkdirTemp(filepath.Dir(dir), "unfinished")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(part)
	for _, at := range smallSystemFiles() {
		contents, err := os.ReadFile(at)
		to := filepath.Join(part, at)
		if err = errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, contents, 0o755)); err != nil {
			return "", err
		}
	}
	if err := exec.Command("chmod", "-R", "a+rx", part).Run(); err != nil { // whatever the umask is
		return "", err
	}
	_ = os.Rename(part, dir) // another process may have been faster
	_, err = os.Stat(dir)
	return dir, err
})

// smallSystemFiles returns the paths below /usr of the tools and their libraries. These include the C library, which is
// all that a Go program needs.
func smallSystemFiles() (all []string) {
	for _, name := range strings.Fields(smallSystemTools) {
		if _, err := os.Stat("/usr/bin/" + name); err == nil {
			all = append(all, "/usr/bin/"+name)
		}
	}
	out, _ := exec.Command("ldd", all...).Output() // it fails if one of the tools is a script
	for _, m := range regexp.MustCompile(`(/\S+) \(0x`).FindAllStringSubmatch(string(out), -1) {
		all = append(all, "/usr"+strings.TrimPrefix(m[1], "/usr"))
		if path := all[len(all)-1]; filepath.Base(path) == "libc.so.6" {
			for _, part := range []string{"libresolv.so.2", "libpthread.so.0", "libdl.so.2"} {
				found, _ := filepath.Glob(filepath.Join(filepath.Dir(path), part))
				all = append(all, found...)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
