//go:build system && linux

package chaos

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
)

// damageSnapshots damages a few of the paths in a member's snapshots: inputs and outputs in the directory project,
// waiting results, metadata, and now and then whole directories. The node may be running, so errors are ignored.
func (r *rig) damageSnapshots(t *testing.T, m *nodes.Process, project string, rng *rand.Rand) {
	patterns := []string{"*/files" + project + "/in*", "*/files" + project + "/*", "*/results/*", "*/results/*", "*/about", "*/files/*/.filch-names"}
	if rng.IntN(4) == 0 {
		patterns = append(patterns, []string{"", "*/results", "*/files" + project}[rng.IntN(3)])
	}
	for _, pattern := range patterns {
		found, _ := filepath.Glob(filepath.Join(m.Dir(), "snapshots", pattern))
		if len(found) == 0 {
			continue
		}
		at := found[rng.IntN(len(found))]
		how := damage(at, rng)
		t.Log(how, at)
		r.count("paths in snapshots that were "+how, 1)
	}
}

// damage deletes, truncates or alters a path, and returns which of these it has done.
func damage(at string, rng *rand.Rand) string {
	info, err := os.Lstat(at)
	choice := rng.IntN(3)
	if err != nil || info.IsDir() || info.Size() == 0 || choice == 0 {
		_ = os.RemoveAll(at)
		return "deleted"
	}
	offset := rng.Int64N(info.Size())
	if choice == 1 {
		_ = os.Truncate(at, offset)
		return "truncated"
	}
	if f, err := os.OpenFile(at, os.O_RDWR, 0); err == nil {
		var b [1]byte
		_, _ = f.ReadAt(b[:], offset)
		_, _ = f.WriteAt([]byte{^b[0]}, offset)
		f.Close()
		_ = os.Chtimes(at, time.Time{}, info.ModTime()) // a decaying disk leaves the time unchanged
	}
	return "altered"
}
