//go:build !linux

package snapshot

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/filchsched/filch/exec/view/tree"
)

// stat returns nothing: see syncAll.
func stat(fs.FileInfo) tree.Entry { return tree.Entry{} }

// syncAll returns an error: this system shows no files of other machines, and so no snapshots.
func syncAll(string) error {
	return fmt.Errorf("only Linux nodes can store files for jobs from other machines: %w", errors.ErrUnsupported)
}
