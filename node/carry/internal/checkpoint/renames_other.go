//go:build !linux

package checkpoint

import (
	"errors"
	"os"
)

const openFlags = os.O_RDONLY

var errUnsupported = errors.New("only nodes on Linux can tell when a checkpoint is complete")

type renameWatch struct{ wake chan struct{} }

func watchRenames(dir, at string) (*renameWatch, error) { return nil, errUnsupported }

func (*renameWatch) poll() bool        { return false }
func (*renameWatch) isUntouched() bool { return false }
func (*renameWatch) catchUp()          {}
func (*renameWatch) close()            {}

func isAsRenamed(*Version) bool  { return false }
func checkClosed(*os.File) error { return errUnsupported }
