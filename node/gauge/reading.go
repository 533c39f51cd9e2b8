package gauge

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

const (
	// MaxLen bounds an encoded Reading, in bytes.
	MaxLen = math.MaxUint8
	// MaxJobs bounds the jobs that a Reading names.
	MaxJobs = 4
	// MaxDevices bounds the devices of which a Reading has holders.
	MaxDevices = 64

	maxName = 24 // bytes
	maxHeld = 8  // holders that are named
)

// A Reading is what a node announces. Sizes are in bytes, and travel to one part in a thousand.
type Reading struct {
	Busy int     // percent of the cores that tasks hold
	Past []uint8 // the same in tens, for each Step before, the oldest first; fewer than Steps
	CPU  int     // percent; -1: not known

	MemoryUsed, MemoryFree int64         // both 0: not known
	DiskFree, DiskSize     int64         // both 0: not known
	FullIn                 time.Duration // until the disk is full, in whole minutes; 0: not within a day

	Times        []Times // at most maxTimes
	Open, Failed int     // jobs of this home: that have not ended, and that had a failure in the last day
	More         int     // jobs that are one or both, beyond Jobs
	Jobs         []Job
	Held         []Held
}

// A Job is one that has the node as its home.
type Job struct {
	Seq                 uint64 // of its ID
	Name                string
	Ended               bool
	Tasks, Done, Failed int
}

// Held are devices with one holder.
type Held struct {
	Devices  uint64 // a bit for each, in the order in which the node announces them
	Job, For string // "": not announced
}

// Nameless returns a copy without the names of jobs and holders.
func (r Reading) Nameless() Reading {
	r.Jobs, r.Held = slices.Clone(r.Jobs), slices.Clone(r.Held)
	for k := range r.Jobs {
		r.Jobs[k].Name = ""
	}
	for k := range r.Held {
		r.Held[k].Job, r.Held[k].For = "", ""
	}
	return r
}

// Encode returns at most MaxLen bytes. It shortens names, and if need be leaves out the last jobs and the names of the last holders.
//
// The fields follow each other without tags. A later release appends, and Decode skips that.
func (r Reading) Encode() []byte {
	r.Jobs, r.More = r.Jobs[:min(len(r.Jobs), MaxJobs)], r.More+max(0, len(r.Jobs)-MaxJobs)
	r.Held = slices.Clone(r.Held)
	for {
		b := r.encode()
		switch last := len(r.Held) - 1; {
		case len(b) <= MaxLen && last < maxHeld:
			return b
		case last >= maxHeld || last > len(r.Jobs):
			r.Held = append(r.Held[:last-1], Held{Devices: r.Held[last-1].Devices | r.Held[last].Devices})
		case len(r.Jobs) > 0:
			r.Jobs, r.More = r.Jobs[:len(r.Jobs)-1], r.More+1
		default:
			return b // one holder and no job always fit
		}
	}
}

func (r *Reading) encode() []byte {
	b := []byte{byte(min(max(r.Busy, 0), 100)), byte(min(max(r.CPU, -1), 100))}
	for _, size := range []int64{r.MemoryUsed, r.MemoryFree, r.DiskFree, r.DiskSize} {
		b = binary.BigEndian.AppendUint16(b, packSize(size))
	}
	b = appendNumbers(b, int(r.FullIn/time.Minute), r.Open, r.Failed, r.More)
	b = appendRuns(b, r.Past[max(0, len(r.Past)-(Steps-1)):])
	times := r.Times[:min(len(r.Times), maxTimes)]
	b = append(b, byte(len(times)))
	for _, t := range times {
		b = append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, t.Job), t.Mean), t.Doubt)
	}
	b = append(b, byte(len(r.Jobs)))
	for _, j := range r.Jobs {
		ended := 0
		if j.Ended {
			ended = 1
		}
		b = appendName(appendNumbers(binary.AppendUvarint(b, j.Seq), ended, j.Tasks, j.Done, j.Failed), j.Name)
	}
	b = append(b, byte(len(r.Held)))
	for _, h := range r.Held {
		b = appendName(appendName(binary.AppendUvarint(b, h.Devices), h.Job), h.For)
	}
	return b
}

func appendNumbers(b []byte, all ...int) []byte {
	for _, n := range all {
		b = binary.AppendUvarint(b, uint64(min(max(n, 0), math.MaxInt32)))
	}
	return b
}

func appendName(b []byte, name string) []byte {
	if len(name) > maxName {
		name = task.Clip(name, maxName-len("…"))
	}
	return append(append(b, byte(len(name))), name...)
}

// appendRuns writes equal neighbours as one byte: the value in the upper half, and how many more there are in the lower.
func appendRuns(b []byte, values []uint8) []byte {
	count := len(b)
	b = append(b, 0)
	for k, v := range values {
		if k > 0 && v == values[k-1] && b[len(b)-1]&0xf < 0xf {
			b[len(b)-1]++
			continue
		}
		b = append(b, min(v, 10)<<4)
		b[count]++
	}
	return b
}

// packSize writes KiB as a mantissa of 11 bits and an exponent of 5: up to 4 PiB.
func packSize(bytes int64) uint16 {
	v, exponent := max(bytes, 0)>>10, uint16(0)
	for ; v >= 1<<11; v >>= 1 {
		exponent++
	}
	if exponent >= 1<<5 {
		return math.MaxUint16
	}
	return exponent<<11 | uint16(v)
}

// Decode reads what Encode wrote; ok is false if b is cut off.
func Decode(b []byte) (r Reading, ok bool) {
	in := reader{rest: b}
	r.Busy, r.CPU = min(int(in.byte()), 100), min(max(int(int8(in.byte())), -1), 100)
	for _, size := range []*int64{&r.MemoryUsed, &r.MemoryFree, &r.DiskFree, &r.DiskSize} {
		w := in.short()
		*size = int64(w&(1<<11-1)) << (w>>11 + 10)
	}
	r.FullIn, r.Open, r.Failed, r.More = time.Duration(min(in.number(), 24*60))*time.Minute, in.number(), in.number(), in.number()
	for range in.byte() {
		run := in.byte()
		for range min(int(run&0xf)+1, Steps-1-len(r.Past)) {
			r.Past = append(r.Past, min(run>>4, 10))
		}
	}
	for range in.byte() {
		r.Times = append(r.Times, Times{Job: uint32(in.short())<<16 | uint32(in.short()), Mean: in.short(), Doubt: in.byte()})
	}
	for range in.byte() {
		r.Jobs = append(r.Jobs, Job{Seq: in.whole(), Ended: in.number() != 0, Tasks: in.number(), Done: in.number(), Failed: in.number(), Name: in.name()})
	}
	for range in.byte() {
		r.Held = append(r.Held, Held{in.whole(), in.name(), in.name()})
	}
	if in.cut {
		return Reading{}, false
	}
	return r, true
}

// A reader returns zeros beyond the end, and remembers that.
type reader struct {
	rest []byte
	cut  bool
}

func (in *reader) take(n int) (b []byte) {
	if n > len(in.rest) {
		in.rest, in.cut = nil, true
		return make([]byte, n)
	}
	b, in.rest = in.rest[:n], in.rest[n:]
	return b
}

func (in *reader) byte() byte    { return in.take(1)[0] }
func (in *reader) short() uint16 { return binary.BigEndian.Uint16(in.take(2)) }
func (in *reader) name() string  { return string(in.take(int(in.byte()))) }
func (in *reader) number() int   { return int(min(in.whole(), math.MaxInt32)) }

func (in *reader) whole() uint64 {
	v, n := binary.Uvarint(in.rest)
	if n <= 0 {
		in.rest, in.cut = nil, true
		return 0
	}
	in.rest = in.rest[n:]
	return v
}
