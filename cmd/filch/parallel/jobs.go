package parallel

import (
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"sync"
)

// ParseJobs reads the argument of -j on a machine with cpus usable CPUs: N
// commands at once, N% of the CPUs (rounded up), +N more than them, -N
// fewer (at least one). 0 means as many as possible, and is returned as 0.
func ParseJobs(s string, cpus int) (int, error) {
	digits := strings.TrimLeft(s, "+-")
	sign := s[:len(s)-len(digits)]
	digits, percent := strings.CutSuffix(digits, "%")
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil || len(sign) > 1 || percent && sign != "" || digits == "" || digits[0] == '+' {
		return 0, fmt.Errorf("%q is not a number of jobs: give N, N%%, +N or -N, or 0 for as many as possible", s)
	}
	switch {
	case percent && n == 0:
		return 0, fmt.Errorf("%q would run nothing: give at least 1%%", s)
	case percent:
		return int(math.Ceil(float64(cpus) * float64(n) / 100)), nil
	case sign == "+":
		return cpus + int(n), nil
	case sign == "-":
		return max(1, cpus-int(n)), nil
	}
	return int(n), nil
}

// Slots allocates the job slot numbers for {%}. They start at 1, and each command gets the lowest number that no
// running command has. The zero value is ready to use. It is safe for concurrent use.
type Slots struct {
	mu        sync.Mutex
	inUseBits []uint64 // a bit set of the slots in use
}

// Acquire returns the slot wanted if it is free, and otherwise the lowest free slot. A wanted of 0 means any slot.
// Commands that start together call Acquire in any order. By asking for their own sequence numbers, the first commands
// get the slots that they would get if they started one by one.
func (s *Slots) Acquire(wanted int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := wanted - 1; w >= 0 {
		for w/64 >= len(s.inUseBits) {
			s.inUseBits = append(s.inUseBits, 0)
		}
		if s.inUseBits[w/64]&(1<<(w%64)) == 0 {
			s.inUseBits[w/64] |= 1 << (w % 64)
			return wanted
		}
	}
	for i, w := range s.inUseBits {
		if w != ^uint64(0) {
			b := bits.TrailingZeros64(^w)
			s.inUseBits[i] |= 1 << b
			return i*64 + b + 1
		}
	}
	s.inUseBits = append(s.inUseBits, 1)
	return (len(s.inUseBits)-1)*64 + 1
}

// Release frees a job slot number that Acquire has returned.
func (s *Slots) Release(slot int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inUseBits[(slot-1)/64] &^= 1 << ((slot - 1) % 64)
}
