package proc

import (
	"bytes"
	"context"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// MemoryOf returns how much memory (bytes) each command has in use that begins with one of these processes: the resident sets of what descends from it, and of the
// group that it leads. What several processes share counts for each. 0: it does not run, or is not of this namespace. One look at the list of all processes, some
// milliseconds, is for all commands.
func MemoryOf(all []Process) []int64 {
	used := make([]int64, len(all))
	if !slices.ContainsFunc(all, func(p Process) bool { return p.Number > 0 }) {
		return used
	}
	parents := make(map[int]processStat)
	eachProcess(func(p processStat) bool {
		parents[p.pid] = p
		return true
	})
	of := make(map[int]int) // by the number of a process, the command that it is of
	for k, p := range all {
		if is, ok := parents[p.Number]; ok && is.start == p.Start {
			of[p.Number] = k
		}
	}
	for _, p := range parents {
		for at, depth := p, 0; depth < len(parents); depth++ { // a list read over time may show a circle
			k, ok := of[at.pid]
			if !ok {
				k, ok = of[at.group]
			}
			if ok {
				used[k] += p.resident
				break
			}
			if at, ok = parents[at.parent]; !ok {
				break
			}
		}
	}
	return used
}

// MachineMemory returns how many bytes of memory this machine has, and how many of them commands can still get: all is the limit of the cgroup around this process
// that leaves least, if that is less than the machine has available. 0: not known.
func MachineMemory() (all, free int64) { return memoryNow("") }

func memoryNow(root string) (all, free int64) {
	all, free = max(0, kibibytes(root, "MemTotal:")), kibibytes(root, "MemAvailable:")
	if free < 0 {
		return 0, 0
	}
	for left, most := range memoryLeft(root) {
		if left < free {
			all, free = most, max(0, left)
		}
	}
	return all, free
}

// kibibytes returns a line of meminfo in bytes; -1: there is none.
func kibibytes(root, name string) int64 {
	value, _ := field(root+"/proc/meminfo", name)
	n, err := strconv.ParseInt(strings.TrimSuffix(value, " kB"), 10, 64)
	if err != nil {
		return -1
	}
	return n << 10
}

// A CPUMeter tells how busy the CPUs of this machine are. The zero value is ready. It may be used concurrently.
type CPUMeter struct {
	root string // "" or, in tests, where proc is

	mu        sync.Mutex // guards what follows
	at        time.Time  // of the last look
	busy, all uint64     // by then
	last      *float64
}

const (
	// leastMeasured is the time that a measurement of the CPUs takes at least, mostMeasured what it goes back at most.
	leastMeasured = 100 * time.Millisecond
	mostMeasured  = 10 * time.Second
)

// Percent returns how much of all CPUs was in use since it was called last, or for a tenth of a second if that is long ago; nil: not known.
func (m *CPUMeter) Percent(ctx context.Context) *float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch ago := time.Since(m.at); {
	case ago > mostMeasured:
		m.busy, m.all = busyTime(m.root)
		pause := time.NewTimer(leastMeasured)
		defer pause.Stop()
		select {
		case <-pause.C:
		case <-ctx.Done():
			return m.last
		}
	case ago < leastMeasured:
		return m.last
	}
	return m.measure()
}

// SinceLast returns how much of all CPUs was in use since the meter was used last, in percent, however long ago that is. It does not wait; ok is
// false the first time.
func (m *CPUMeter) SinceLast() (percent float64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.all == 0 {
		m.busy, m.all = busyTime(m.root)
	} else if last := m.measure(); last != nil {
		return *last, true
	}
	return 0, false
}

// measure returns the use since the last look. m.mu is held.
func (m *CPUMeter) measure() *float64 {
	busy, all := busyTime(m.root)
	if all <= m.all || busy < m.busy {
		return m.last
	}
	percent := math.Round(100 * float64(busy-m.busy) / float64(all-m.all))
	m.at, m.busy, m.all, m.last = time.Now(), busy, all, &percent
	return m.last
}

// busyTime returns for how long the CPUs of this machine have worked since it started, and for how long they could have, in ticks.
func busyTime(root string) (busy, all uint64) {
	text, _ := os.ReadFile(root + "/proc/stat")
	line, _, _ := bytes.Cut(text, []byte("\n"))
	const idle, wait, guest = 4, 5, 9 // behind "cpu"; guests count in user time already
	for k, f := range bytes.Fields(line) {
		n, err := strconv.ParseUint(string(f), 10, 64)
		if err != nil || k >= guest {
			continue
		}
		if all += n; k != idle && k != wait {
			busy += n
		}
	}
	return busy, all
}
