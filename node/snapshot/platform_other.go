//go:build !linux

package snapshot

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/filchsched/filch/exec/view/tree"
)

// entryFromInfo returns nothing: see syncFileSystem.
func entryFromInfo(fs.FileInfo) tree.Entry { return tree.Entry{} }

// syncFileSystem returns an error: this system shows no files of other machines, and so no snapshots.
func syncFileSystem(string) error {
	return fmt.Errorf("only Linux nodes can store files for jobs from other machines: %w", errors.ErrUnsupported)
}
