package carry

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/filchsched/filch/exec/proc"
)

// confine gives a confined command its folders: the sandbox, and an empty one beside it, which leave empties again. Both stay the same folders from command to
// command: the kernel ties a confined process to them, and that process runs the next command, too.
func (s *whole) confine(c *proc.Command) (leave func(), err error) {
	home := s.dir + "-home"
	if err = os.Mkdir(home, 0o700); err == nil && s.owner != nil {
		err = os.Lchown(home, int(s.owner.UID), int(s.owner.GID))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("a scratch directory for a command: %w", err)
	}
	if c.Umask != nil {
		c.Umask = new(*c.Umask &^ 0o700) // this node has to read and remove what the command makes
	}
	c.Within = []proc.Folder{{Path: home, As: proc.ConfinedHome}, {Path: s.dir, As: cmp.Or(s.at, s.dir)}}
	return func() {
		left, _ := os.ReadDir(home)
		for _, e := range left {
			_ = os.RemoveAll(filepath.Join(home, e.Name())) // the rest goes with the sandbox
		}
	}, nil
}
