package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/command/proc"
)

// confine restricts a command to two directories: the sandbox, and the scratch directory confinedHome. Both are reused from
// one command to the next, because the kernel ties a confined process to them, and that process also runs the next command.
// The caller calls leave when the command has ended.
func (s *copiedSandbox) confine(c *proc.Command) (leave func()) {
	if c.Umask != nil {
		c.Umask = new(*c.Umask &^ 0o700) // this node has to read and remove the command's files
	}
	c.Within = []proc.Folder{{Path: s.confinedHome(), As: proc.ConfinedHome}, {Path: s.Dir, As: cmp.Or(s.homePath, s.Dir)}}
	return func() {
		_, err := os.Lstat(filepath.Join(s.confinedHome(), proc.ConfinedAppended))
		s.openedForAppend = err == nil
	}
}

func (s *copiedSandbox) confinedHome() string { return cmp.Or(s.outerDir, s.Dir) + "-home" }

// emptyConfinedHome creates confinedHome, or removes the files that the last command has left in it.
func (s *copiedSandbox) emptyConfinedHome() error {
	home := s.confinedHome()
	if err := makeOwnedDir(home, s.owner); err != nil {
		return fmt.Errorf("cannot create a scratch directory for a command: %w", err)
	}
	left, _ := os.ReadDir(home)
	for _, e := range left {
		if at := filepath.Join(home, e.Name()); e.Name() != tempDirName || !isEmptyPrivateDir(at) {
			_ = os.RemoveAll(at) // any leftovers are removed with the sandbox
		}
	}
	return nil
}

// isEmptyPrivateDir reports whether a directory is as makeOwnedDir creates it. Checking that costs much less than replacing it.
func isEmptyPrivateDir(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || info.Mode() != fs.ModeDir|0o700 {
		return false
	}
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) == 0
}

// A carried directory within these limits on entries and bytes counts as small. Fetching all of it, and examining each
// file before and after a command, then takes less time than loading a WebAssembly program for each command.
const (
	maxSmallDirEntries = 1000
	maxSmallDirBytes   = 32 << 20
)

// runResident runs a WebAssembly program confined to a full copy of a small carried directory, although this machine
// can mount files. Each command has its own mounts, so the program can stay loaded only without them. A confined
// command has no effects other than its results, so it is safe to repeat.
//
// If ok is false, the caller has to run c with mounts, as it will for later commands of the job. That happens if the
// carried directory is not small, if c has failed, possibly because it was confined, or if c has appended to a file,
// which can be merged only with mounts.
func (s *Sandboxes) runResident(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture, ok bool) {
	if !at.WebAssembly || c.Within != nil || len(at.Env) > 0 || at.Input || proc.Confines() != nil || !s.CanMount() {
		return res, nil, false
	}
	b, err := s.acquireSandbox(at, c.User)
	if err != nil {
		return res, nil, false
	}
	defer s.releaseSandbox(b)
	if b.nonResidentJob != nil && *b.nonResidentJob == at.Key {
		return res, nil, false
	}
	b.nonResidentJob = &at.Key
	b.client.SwitchJob(at.Key)
	b.client.HomeValidates.Store(at.Checks)
	list, err := b.client.List(homeconn.WithUnreachableTimeout(ctx))
	if err != nil || !isSmall(list) {
		return res, nil, false
	}
	c.Dir, c.Within, c.Env = at.Dir, []proc.Folder{}, withConfinedHome(c.Env)
	ran, release, err := s.runInSandbox(ctx, b, list, r, c, at)
	if err != nil {
		return res, nil, false
	}
	defer release()
	defer ran.Close()
	stopped := ran.State == task.Cancelled || ran.Signal != 0 || errors.As(ran.Err, new(*proc.TimeoutError))
	if ran.State != task.Cancelled && b.sandbox.(*copiedSandbox).openedForAppend || ran.Err != nil && !stopped || len(ran.Needs) > 0 {
		closeOutput(&ran.Result)
		return res, nil, false
	}
	b.nonResidentJob = nil
	res, changes = s.collectChanges(ctx, b, &ran, at)
	return res, changes, true
}

// isSmall reports whether a listing is within maxSmallDirEntries and maxSmallDirBytes, and has no symbolic links. A
// copiedSandbox would lack the absolute links.
func isSmall(l *homeclient.Listing) bool {
	if len(l.Entries) > maxSmallDirEntries {
		return false
	}
	left := int64(maxSmallDirBytes)
	for _, e := range l.Entries {
		if left -= min(max(e.Size, 0), maxSmallDirBytes+1); left < 0 || e.Mode.Type() == fs.ModeSymlink {
			return false
		}
	}
	return true
}

// withConfinedHome returns a copy of env in which HOME and TMPDIR name the scratch directory of a command that is
// confined to its sandbox.
func withConfinedHome(env []string) []string {
	env = slices.Clone(env)
	for i, kv := range env {
		if name, _, _ := strings.Cut(kv, "="); name == "HOME" || name == "TMPDIR" {
			env[i] = name + "=" + proc.ConfinedHome
		}
	}
	return env
}
