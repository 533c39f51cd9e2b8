package command

import (
	"cmp"
	"errors"
	"time"

	"github.com/filchsched/filch/exec/proc"
)

// confinedMemoryRequest is how much memory the kernel leaves to a confined command while the owner's programs want more, in bytes.
const confinedMemoryRequest = 1 << 20

// confinedTimeout ends a confined command whose job has no time-out, so that an endless loop does not keep a core for good.
const confinedTimeout = time.Hour

// A Confinement is for a node that takes only WebAssembly programs of others. These may use the files that they carry, an empty directory, and
// nothing else of the machine.
type Confinement struct {
	Memory int64 // bytes that each command may have if its job does not say; 0: no limit
}

// apply confines a command of another node. The folders come when they have been made.
func (f *Confinement) apply(h *Header, c *proc.Command) error {
	if h.Carry == nil {
		return errors.New("this node runs WebAssembly programs only if their files are sent with them: use --carry")
	}
	c.Within, c.Timeout = []proc.Folder{}, cmp.Or(c.Timeout, confinedTimeout)
	if c.Memory == 0 {
		c.Memory, c.MemoryRequest = f.Memory, confinedMemoryRequest
	}
	return nil
}
