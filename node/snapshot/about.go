package snapshot

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/node/machine"
)

// An About is what is known of the machine in a snapshot, beside its files.
type About struct {
	UID, GID uint32 // of the user that has submitted the job
	Groups   []uint32
	System   string        // and processor, for which programs are made
	Ahead    time.Duration // of the machine's clock before the one of this machine
	Kept     *machine.Kept
	Programs []string // that the job starts, as their trails are called
	Trail    []string // what programs have looked into: folders, which end in a slash, and files
}

const (
	aboutFile     = "about"
	filesDir      = "files"
	formatVersion = 1 // of the whole folder

	maxGroups, maxTrail, maxText = 1 << 16, 1_000_000, 4096
)

// Code writes or reads a.
func (a *About) Code(c *pack.Coder) {
	extra := c.Open(8)
	c.U32(&a.UID)
	c.U32(&a.GID)
	pack.List(c, &a.Groups, maxGroups, 1, func(c *pack.Coder, g *uint32) { c.U32(g) })
	c.Text(&a.System, maxText)
	pack.Between(c, &a.Ahead, math.MinInt64, math.MaxInt64)
	if c.Reading {
		a.Kept = new(machine.Kept)
	}
	a.Kept.Code(c)
	pack.List(c, &a.Trail, maxTrail, 1, func(c *pack.Coder, at *string) { c.Text(at, maxText) })
	pack.List(c, &a.Programs, maxTrail, 1, func(c *pack.Coder, name *string) { c.Text(name, maxText) })
	c.Close(extra)
}

func (a *About) write(dir string) error {
	var c pack.Coder
	c.Write(binary.AppendUvarint(nil, formatVersion))
	a.Code(&c)
	if c.Err != nil {
		return c.Err
	}
	return durable.Replace(filepath.Join(dir, aboutFile), bytes.NewReader(c.B))
}

func readAbout(dir string) (a About, err error) {
	name := filepath.Join(dir, aboutFile)
	b, err := os.ReadFile(name)
	if err != nil {
		return a, err
	}
	is, n := binary.Uvarint(b)
	if n <= 0 || is != formatVersion {
		return a, fmt.Errorf("%s has format %d, but this version of filch reads only format %d: upgrade filch", name, is, formatVersion)
	}
	var c pack.Coder
	if rest, ok := pack.Skip(b[n:], pack.MaxDepth); !ok || len(rest) > 0 {
		return a, fmt.Errorf("%s is damaged", name)
	}
	c.Read(b[n:])
	if a.Code(&c); c.Err != nil {
		return a, fmt.Errorf("%s: %w", name, c.Err)
	}
	return a, nil
}
