//go:build !linux

package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

var errUnsupportedOS = fmt.Errorf("only a Linux machine can share its whole file system with commands on other nodes: %w", errors.ErrUnsupported)

// A Machine is the view of this machine's files that members get. It is not supported on this system.
type Machine struct{}

// Open returns an error that wraps errors.ErrUnsupported.
func Open(Project) (*Machine, error) { return nil, errUnsupportedOS }

// List returns an error.
func (*Machine) List(string) (tree.Folder, error) { return tree.Folder{}, errUnsupportedOS }

// A Survey reads directories for the index of a snapshot.
type Survey struct{}

// A Stamp identifies the state of a directory.
type Stamp struct{}

// Survey returns a Survey that can read nothing.
func (*Machine) Survey() *Survey { return new(Survey) }

// Read returns an error.
func (*Survey) Read(string) (tree.Folder, Stamp, error) {
	return tree.Folder{}, Stamp{}, errUnsupportedOS
}

// Matches returns false.
func (*Survey) Matches(string, Stamp) bool { return false }

// Look returns an error.
func (*Machine) Look(string) (tree.Entry, error) { return tree.Entry{}, errUnsupportedOS }

// Changed returns an error.
func (*Machine) Changed(uint64) (Changes, error) { return Changes{}, errUnsupportedOS }

// Open returns an error.
func (*Machine) Open(string, *tree.Entry) (*os.File, error) { return nil, errUnsupportedOS }

// MayChange returns an error.
func (*Machine) MayChange(string, uint32) error { return errUnsupportedOS }

// ForResult returns MayChange.
func (m *Machine) ForResult() func(string, uint32) error { return m.MayChange }

// Parent returns an error.
func (*Machine) Parent(string) (*os.Root, error) { return nil, errUnsupportedOS }

// IsCache returns false.
func (*Machine) IsCache(string) bool { return false }

// IsPrivateCache returns false.
func (*Machine) IsPrivateCache(string) bool { return false }

// IsInstalled returns false.
func (*Machine) IsInstalled(string) bool { return false }

// MayShare reports false.
func (*Machine) MayShare(string) bool { return false }

// IsReadOnly returns false.
func (*Machine) IsReadOnly(string) bool { return false }

// Kept returns nil, because the access rules for a snapshot are available only on Linux.
func (*Machine) Kept() *Kept { return nil }

// Names returns an error.
func (*Machine) Names(string) ([]uint64, error) { return nil, errUnsupportedOS }

// NoRemovalSince returns 0.
func (*Machine) NoRemovalSince(string) int64 { return 0 }

// Reuse returns false.
func (*Machine) Reuse([]string) bool { return false }

// PythonPaths returns no paths.
func (*Machine) PythonPaths() PythonPaths { return PythonPaths{} }

func loadResultLinks() func(fs.DirEntry, string) bool {
	return func(fs.DirEntry, string) bool { return false }
}

// RecordResultLink does nothing.
func RecordResultLink(string, string, fs.FileInfo, string) error { return nil }

// MadeLink does nothing.
func (*Machine) MadeLink(string, fs.FileInfo, string) error { return nil }

// Show does nothing.
func (*Machine) Show([]string) {}

// ExpectResult does nothing.
func (*Machine) ExpectResult(string) {}

// ShareResult does nothing.
func (*Machine) ShareResult(string, fs.FileInfo) {}

// IsSharedResult returns false.
func (*Machine) IsSharedResult(string, fs.FileInfo) bool { return false }

// Name does nothing.
func (*Machine) Name([]string) (drop func()) { return func() {} }

// Close does nothing.
func (*Machine) Close() error { return nil }

// IsStill returns false.
func (*Machine) IsStill(*os.File, *tree.Entry) bool { return false }

// IsStill returns false.
func IsStill(*os.File, *tree.Entry) bool { return false }

func isOwnedByUser(fs.FileInfo) bool { return true }

// Project returns "".
func (*Machine) Project() string { return "" }

// ID returns 0.
func (*Machine) ID() uint64 { return 0 }

// A Root applies results to the machine's files. It is not supported on this system.
type Root struct{ *os.Root }

// Root returns nil.
func (*Machine) Root() *Root { return nil }

// IsPrivate returns true.
func (*Machine) IsPrivate(string) bool { return true }

// IsShareableSecret returns false.
func (*Machine) IsShareableSecret(string) bool { return false }

// WasRead does nothing.
func (*Machine) WasRead(string) {}

// CheckReads does nothing.
func (*Machine) CheckReads() {}

// Edited returns an error.
func (*Machine) Edited(uint64, time.Time) (map[string]tree.Entry, error) {
	return nil, errUnsupportedOS
}

// InUse returns false, because this system cannot detect writers.
func InUse(*os.File) bool { return false }

// HasWriter returns false, as InUse does.
func HasWriter(*os.File) bool { return false }

// IsOpenElsewhere returns true, because this system cannot rule that out.
func IsOpenElsewhere(*os.File) bool { return true }

// Advise returns nil.
func (*Machine) Advise([]Need) []string { return nil }

// AdviseState returns no paths.
func (*Machine) AdviseState(needs []Need) (state []string, unmet []Need) { return nil, needs }

// Unsearched returns "".
func (*Machine) Unsearched([]string) string { return "" }

// IsDiscarded returns false.
func (*Machine) IsDiscarded(string) bool { return false }

// MayBeTemporary returns false.
func (*Machine) MayBeTemporary(string) bool { return false }

// BeginWriting does nothing.
func (*Machine) BeginWriting() (end func()) { return func() {} }
