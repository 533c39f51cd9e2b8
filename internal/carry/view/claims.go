package view

import (
	"context"
	"errors"
	"io/fs"
	"strings"
)

// An Arbiter decides which of several commands is the first to create a directory, and tells a running command about
// names that have come or gone on the home node. Paths are absolute within the home node's files. The methods may be
// called concurrently.
//
// For directories, an Arbiter only saves restarts. It may leave any question open, because the home node checks each new directory again
// when the results arrive.
type Arbiter interface {
	LockHolder
	// Claimant identifies the command's task to the home node.
	Claimant() string
	// Reserve asks for a directory that the command is about to create with the permissions perm.
	Reserve(ctx context.Context, dir string, perm fs.FileMode) Verdict
	// MayBeDirectory reports at once whether a missing name is worth a call of Examine.
	MayBeDirectory(name string) bool
	// Examine is like Reserve for a command that only tests for the name.
	Examine(ctx context.Context, name string) Verdict
	// Renew keeps the reservations of the directories in held, and ends the command's other ones. If one of the
	// names in c no longer is as the command sees it, Renew returns the Need with which the command is aborted.
	Renew(ctx context.Context, held []string, c *Claims) *Need
}

// A Verdict is an Arbiter's answer about a directory. The zero Verdict leaves the question open.
type Verdict struct {
	IsReserved bool        // the directory is now reserved for the command
	IsTaken    bool        // another process has created or reserved the directory
	Perm       fs.FileMode // the permissions of a directory that is taken
}

type arbiterKey struct{}

// WithArbiter returns a context that makes Run consult a.
func WithArbiter(ctx context.Context, a Arbiter) context.Context {
	return context.WithValue(ctx, arbiterKey{}, a)
}

// Claims describes how a command has depended on the names that other processes create and remove.
type Claims struct {
	Claimant string // see Arbiter.Claimant
	// Missed lists names that the command has found missing in a directory that was taken. It sees such a directory
	// empty, so it has been misled if one of them exists. A directory that the command has listed is in Missed itself.
	Missed []string
	// Awaited lists the names that may be locks of other processes, and may have kept the command from its work. In a
	// Result, it is empty unless the command has failed.
	Awaited []AwaitedName
	// HasMarker is set if the command has created a small file with O_EXCL and kept it. Such a file may be a claim, and
	// may have the same contents as the claim of another process.
	HasMarker bool
	// Holds lists the locks that the home node holds for the results, and those that the command has released without
	// changing a file.
	Holds []HoldUpdate
	// SawCurrentFiles is set if the home node has held all of the command's locks for as long as they mattered, and the
	// command would have been aborted for using an outdated file inside one.
	SawCurrentFiles bool
}

// An AwaitedName is a name that exists in a command's view, and may be a lock.
type AwaitedName struct {
	Path string
	// MTime, unless it is 0, is the modification time in nanoseconds since 1970 that the command has seen. Another time
	// means that the lock was released and taken again.
	MTime int64
	// IsNew is set for a directory that was taken after the command began. A program that had found the name missing
	// before may not expect that, so another attempt may succeed even if the directory stays.
	IsNew bool
}

var errTooManyNames = errors.New("the command creates more names than another node can check for conflicts")

// IsParentsOption reports whether an argument of mkdir is -p, alone, among other letters or as --parents.
func IsParentsOption(arg string) bool {
	if strings.HasPrefix(arg, "--") {
		return strings.HasPrefix(arg, "--p")
	}
	return strings.HasPrefix(arg, "-") && strings.Contains(arg, "p")
}
