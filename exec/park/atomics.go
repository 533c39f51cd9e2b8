//go:build !stepper

package park

import "sync/atomic"

// Places is the number of bits in a Presence: one for the job's queue of submitted tasks and one for each stack. If an
// engine has more stacks, the tasks of the extra stacks cannot be stolen. A searcher reads the 1,024 bits as 16 words.
const Places = 1024

// Word is an atomic bit set. Builds for the interleaving checker (build tag stepper) replace it.
type Word = atomic.Uint64
