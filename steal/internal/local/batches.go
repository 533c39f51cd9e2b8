package local

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// This file splits batches of function calls that were expected to be short but turn out to be long. Calls that have
// not begun are taken out of the batch, so that other cores and peers can run them. If a thousand calls take a minute
// each, the last of them must not wait most of a day in one batch.

const (
	batchRunTime = time.Millisecond // the target run time of a batch of calls; small compared with a round trip
	// MaxBatchSize limits a batch of short calls, which would otherwise cost a step each.
	MaxBatchSize      = 64
	MaxLocalBatchSize = 1024 // like MaxBatchSize, for local jobs, which send no results in frames
)

// BatchSize returns how many of n tasks to pass to the engine as one batch. Short functions are batched so that a
// million calls do not cost a step each.
func (m *Machine) BatchSize(t *proto.Terms, n uint64) uint64 {
	return m.BatchSizeUpTo(t, n, MaxBatchSize)
}

// BatchSizeUpTo is like BatchSize, with most in place of MaxBatchSize.
func (m *Machine) BatchSizeUpTo(t *proto.Terms, n, most uint64) uint64 {
	each := m.Estimator.MeanRunTime(t)
	if t.Kind != task.KindFunc || each >= batchRunTime {
		return 1
	}
	return min(n, uint64(batchRunTime/each), most)
}

// BatchSplitDelay is how long a batch that was expected to take batchRunTime may run before it is split. Calls that turn
// out to be long would otherwise share one core while others are idle.
const BatchSplitDelay = 10 * batchRunTime

// scheduleBatchSplit schedules a check after BatchSplitDelay if the started piece is a batch of several tasks.
func (m *Machine) scheduleBatchSplit(p proto.Piece, r *ActiveRun) {
	if p.Len() > 1 {
		r.splitAt = m.Now + BatchSplitDelay
		m.batchCheckAt = min(m.batchCheckAt, r.splitAt)
		m.WakeAt(m.batchCheckAt)
	}
}

// CheckOverdueBatches asks the engine to give up the unstarted tasks of overdue batches. It repeats the request with
// exponential backoff.
func (m *Machine) CheckOverdueBatches() {
	if !m.ConsumeDeadline(&m.batchCheckAt) {
		return
	}
	var late []proto.Piece
	for p, r := range m.runs {
		if r.splitAt == 0 || p.Len() == 1 || r.halted {
			continue
		}
		if m.Now >= r.splitAt {
			late = append(late, p)
			r.splitAt = m.Now + m.Now - r.startedAt
		}
		m.batchCheckAt = min(m.batchCheckAt, r.splitAt)
	}
	m.WakeAt(m.batchCheckAt)
	slices.SortFunc(late, func(a, b proto.Piece) int { // map order is random, but a step must be deterministic
		return cmp.Or(strings.Compare(string(a.Job.Home), string(b.Job.Home)), cmp.Compare(a.Job.Seq, b.Job.Seq), cmp.Compare(a.Lo, b.Lo))
	})
	for _, p := range late {
		m.Emit(proto.Curtail{Piece: p})
	}
}
