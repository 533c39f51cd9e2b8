package machine

import (
	"errors"

	"github.com/filchsched/filch/exec/view/tree"
)

// ErrWithheld says that contents do not travel: a command that needs them runs at home.
var ErrWithheld = errors.New("other nodes may not read this file: allow it with --show, or run the command on the machine that has the file")

// ErrChanged says that a file is not the one any more that was listed. The next answer of Changed has the new one.
var ErrChanged = errors.New("the file has changed since its directory was listed")

// Changes are the folders that have another list than an asker knows.
type Changes struct {
	Folders map[string]tree.Folder // by their path. The asker may not know all of them
	Names   map[string][]string    // of these folders: the names that have changed; without an entry here it may be all of them
	Next    uint64                 // for the next question
	Lost    bool                   // the home does not know what the asker knows: it has to forget all lists. Folders is empty
}
