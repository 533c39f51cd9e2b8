package run

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// suggestHome returns a hint that recommends a node for --home if this machine has a battery and may go to sleep. It
// picks the nearest node that has no battery and has space for the job, and returns "" if there is none or no hint is
// needed. hasSpace is called for each candidate in turn; it reports whether the node has space, and may add a remark to
// the hint.
func suggestHome(members []control.Member, hasSpace func(*control.Member) (remark string, ok bool)) string {
	var candidates []*control.Member
	sleeps := false
	for k := range members {
		switch m := &members[k]; {
		case m.Self:
			sleeps = m.Labels[cli.LabelBattery] != ""
		case m.State == control.StateAlive && m.Labels[cli.LabelBattery] == "" && slices.Contains(m.Kinds, node.KindExec):
			candidates = append(candidates, m)
		}
	}
	if !sleeps {
		return ""
	}
	distance := func(m *control.Member) float64 {
		if m.RTTSeconds == nil {
			return math.MaxFloat64
		}
		return *m.RTTSeconds
	}
	slices.SortStableFunc(candidates, func(a, b *control.Member) int { return cmp.Compare(distance(a), distance(b)) })
	for _, m := range candidates[:min(len(candidates), maxHomeCandidates)] {
		if remark, ok := hasSpace(m); ok {
			return fmt.Sprintf("filch: this machine has a battery, and the job will pause while it sleeps: use --home %s to store the job on a node that stays on%s\n", cmp.Or(m.Name, m.ID), remark)
		}
	}
	return ""
}

const (
	// maxHomeCandidates limits how many nodes are asked for their free space, and spaceQueryTimeout limits the time for
	// each node.
	maxHomeCandidates = 4
	spaceQueryTimeout = time.Second
)

// hasSpaceForJob reports whether member m has enough disk space for the files of s. remark states both sizes.
func hasSpaceForJob(ctx context.Context, client *control.Client, m *control.Member, s *control.Submission) (remark string, ok bool) {
	if !s.Carry {
		return "", true
	}
	ctx, cancel := context.WithTimeout(ctx, spaceQueryTimeout)
	defer cancel()
	room, err := client.Room(ctx, m.ID)
	if err != nil || room == 0 {
		return "", false
	}
	size := int64(0)
	_ = filepath.WalkDir(s.Dir, func(_ string, d fs.DirEntry, err error) error {
		if ctx.Err() != nil || size > room {
			return filepath.SkipAll
		}
		if err == nil && d.Type().IsRegular() {
			if info, err := d.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return fmt.Sprintf(", along with its files (they take %s, and that node has room for %s)", formatSize(size), formatSize(room)), size <= room && ctx.Err() == nil
}
