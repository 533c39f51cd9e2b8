package view

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"unicode"
)

// ErrLocked is the Need of a command whose lock is held by another process.
var ErrLocked = errors.New("the file is locked by another process")

// A LockHolder takes a command's locks on the home node, where they exclude the processes of all nodes. Paths are absolute
// within the home node's files. Hold and UpdateHolds are not called concurrently.
type LockHolder interface {
	// Hold tries once to take a lock. The hold lapses unless UpdateHolds keeps it every RenewalInterval.
	Hold(ctx context.Context, h Hold) HoldVerdict
	// UpdateHolds keeps or releases holds, and returns the paths of those to keep that the home node no longer has.
	UpdateHolds(ctx context.Context, updates []HoldUpdate) (lost []string, err error)
	// MayRestart reports whether the command could still start again on the home node without repeating an effect.
	MayRestart() bool
	// IsCache reports whether the command may use its own version of a path, whatever other processes do with it.
	IsCache(path string) bool
}

// A Hold describes a lock that the home node takes on behalf of a command.
type Hold struct {
	Lock
	// IsName is set if the lock is the name itself, which the command creates with mkdir, ln or O_EXCL.
	IsName bool
	// Create, unless it is 0, has the type and permissions with which the home node creates the path if it is missing.
	Create fs.FileMode
}

// A HoldVerdict is the home node's answer to a Hold.
type HoldVerdict uint8

const (
	HoldUnanswered   HoldVerdict = iota
	HoldUnavailable              // the home node does not arbitrate this lock, and only checks it with the results
	HoldOnFile                   // the lock is held on the home node's file
	HoldOnEmptyFile              // like HoldOnFile for a regular file without contents
	HoldInMemory                 // the lock is held in a snapshot, which only commands use, and no file was created
	HoldBusyRemotely             // the home node holds the lock for another command
	HoldBusyAtHome               // a process on the home node has the lock
)

// IsGranted reports whether the home node holds the lock for the command.
func (v HoldVerdict) IsGranted() bool {
	return v == HoldOnFile || v == HoldOnEmptyFile || v == HoldInMemory
}

// A HoldUpdate tells the home node what has become of a lock.
type HoldUpdate struct {
	Path  string
	State HoldState
}

// A HoldState is a set of facts about a hold. The zero HoldState keeps it.
type HoldState uint8

const (
	// HoldReleased ends a hold. In Claims.Holds, it also says that the command has changed no file under the lock.
	HoldReleased HoldState = 1 << iota
	// HoldReplaced says that the command's results change the locked path itself.
	HoldReplaced
	// HoldLeavesFile says that a file which the home node has created for the lock stays after the hold.
	HoldLeavesFile
)

// lockWords are the words with which the names of locks end or begin.
var lockWords = []string{"lock", "lck", "lockfile", "lockdir", "mutex", "pid", "pidfile", "claim", "claimed"}

// IsLockName reports whether a path is so likely to be a lock that other processes may be shown an empty entry in its
// place. That would be wrong for a name under which a command publishes data. Git's locks protect only its own files.
func IsLockName(at string) bool {
	name := strings.ToLower(strings.TrimLeft(path.Base(at), "."))
	parent := strings.ToLower(strings.TrimLeft(path.Base(path.Dir(at)), "._"))
	words := strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) })
	switch {
	case strings.Contains(at, ".git/"):
		return false
	case len(words) > 0 && slices.Contains(lockWords, words[len(words)-1]):
		return true
	case strings.ContainsFunc(path.Ext(name), unicode.IsLetter): // any other extension stands for data
		return false
	}
	return parent == "locks" || parent == "claims" || len(words) > 0 && slices.Contains(lockWords, words[0])
}
