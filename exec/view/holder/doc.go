// Package holder has a process that mounts files for commands: a view of another machine, and for each command an overlay over it that takes what the command
// changes.
//
// The process lives in a namespace of mounts of its own, and for an ordinary user in one of users, where that may mount. It mounts the view once. For each
// command a thread of it makes another namespace of mounts, with the overlay as its root, and passes a descriptor of it. Package proc has the command enter
// that between fork and exec. So nothing is ever mounted on the machine itself, and all of it vanishes with the last process that has it.
//
// The process is this program once more: whatever imports the package can hold views.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package holder

import "errors"

// ErrGone is the error of a Holder without its process, which has ended or was killed.
var ErrGone = errors.New("the process that mounts files for commands has exited")
