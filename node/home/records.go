package home

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has the records of durable jobs in a node's journal. The first byte of a record is its kind, with the bit compressedBit if the rest is
// compressed. The rest is in msgpack: maps, and arrays for what there are millions of.
//
// Every later release reads them. So a map only gains keys, and an array elements at its end, of which the zero value means what older records mean; a
// record that changes in another way is another kind. Files in testdata have the records of each release.

// The kinds of records.
const (
	recordJob     = 1 // the beginning of a job, with its first tasks
	recordTasks   = 2 // more of its tasks, or files that it keeps; the job is accepted when all tasks are there
	recordChanges = 3 // what became of jobs

	compressedBit = 0x80
)

const (
	// targetRecordSize is about how many bytes a record gets before the next one is begun. A task, an outcome or a job's header may double it, which is less
	// than journal.MaxRecord together.
	targetRecordSize = 1 << 20
	// minCompressSize is from how many bytes on a record is compressed: a compressor costs a tenth of a millisecond to begin.
	minCompressSize = 8 << 10
	// maxInflatedSize bounds a record in memory.
	maxInflatedSize = 4 * targetRecordSize
)

type jobRecord struct {
	Home      string       `msgpack:"h"`
	Job       uint64       `msgpack:"j"` // its core.JobID.Seq
	Title     string       `msgpack:"t,omitempty"`
	Submitted int64        `msgpack:"s"` // nanoseconds since 1970
	Terms     termsRecord  `msgpack:"c"`
	Header    []byte       `msgpack:"e"`
	N         int          `msgpack:"n"`
	Tasks     packedBodies `msgpack:"b"` // the first ones
	At        int64        `msgpack:"a,omitempty"`
	linkRecords
}

// A termsRecord has what a submission says in core.Terms.
type termsRecord struct {
	Name       string        `msgpack:"n"`
	Kind       string        `msgpack:"k"`
	Idempotent bool          `msgpack:"i,omitempty"`
	Keep       bool          `msgpack:"p,omitempty"`
	Retries    uint8         `msgpack:"r,omitempty"`
	CrashLimit uint8         `msgpack:"l,omitempty"`
	Estimate   time.Duration `msgpack:"e,omitempty"`
	Cores      int           `msgpack:"c,omitempty"`
	Memory     int64         `msgpack:"m,omitempty"`
	Nice       int8          `msgpack:"w,omitempty"`
	Require    []string      `msgpack:"q,omitempty"`
	On         []string      `msgpack:"o,omitempty"`
	Avoid      []string      `msgpack:"a,omitempty"`
	Local      bool          `msgpack:"h,omitempty"`
	MaxRunning uint32        `msgpack:"x,omitempty"`
	Sleep      bool          `msgpack:"z,omitempty"`
	Dir        string        `msgpack:"d,omitempty"` // that peers have to prove; the proof is made anew
	As         string        `msgpack:"A,omitempty"`
	Yield      uint8         `msgpack:"Y,omitempty"`
	Needs      []string      `msgpack:"N,omitempty"` // all of them, where Cores and Memory do not say everything
	Prefer     []string      `msgpack:"P,omitempty"`
	Spread     string        `msgpack:"S,omitempty"`
	Every      time.Duration `msgpack:"R,omitempty"`
	Gang       uint32        `msgpack:"G,omitempty"`
	Rest       time.Duration `msgpack:"b,omitempty"`
	Longest    time.Duration `msgpack:"B,omitempty"` // core.Terms.LongestRest
}

func newTermsRecord(t *core.Terms) termsRecord {
	r := termsRecord{
		Name: t.Name, Kind: string(t.Kind), Idempotent: t.Idempotent, Keep: t.Keep, Retries: t.Retries, CrashLimit: t.CrashLimit, Estimate: t.Estimate,
		Cores: t.Needs.Cores.Ceil(), Memory: t.Needs.MostMemory(), Nice: t.Nice,
		Require: t.Where.Require, On: convertStrings[string](t.Where.On), Avoid: convertStrings[string](t.Where.Avoid), Local: t.Where.Local, MaxRunning: t.Where.MaxRunning, Sleep: t.Sleep,
		As: t.As, Yield: uint8(t.Yield), Prefer: t.Prefer, Spread: t.Spread, Every: t.Every, Gang: t.Gang,
		Rest: t.Rest, Longest: t.LongestRest,
	}
	if t.Where.Dir != nil {
		r.Dir = t.Where.Dir.Path
	}
	if !t.Needs.Whole() {
		r.Needs = t.Needs.List()
	}
	return r
}

func (r *termsRecord) terms() core.Terms {
	t := core.Terms{
		Name: r.Name, Kind: task.Kind(r.Kind), Idempotent: r.Idempotent, Keep: r.Keep, Retries: r.Retries, CrashLimit: r.CrashLimit, Estimate: r.Estimate,
		Needs: task.Resources{Cores: task.Count(r.Cores), Memory: r.Memory}, Nice: r.Nice, Durable: true, Receipts: true, Sleep: r.Sleep, As: r.As, Yield: task.Yield(r.Yield), Prefer: r.Prefer, Spread: r.Spread, Every: r.Every, Gang: r.Gang,
		Rest: r.Rest, LongestRest: r.Longest,
		Where: core.Where{Require: r.Require, On: convertStrings[core.PeerID](r.On), Avoid: convertStrings[core.PeerID](r.Avoid), Local: r.Local, MaxRunning: r.MaxRunning},
	}
	if r.Dir != "" {
		t.Where.Dir = &core.Dir{Path: r.Dir}
	}
	if exact, err := task.ParseResources(r.Needs); err == nil && len(r.Needs) > 0 {
		t.Needs = exact
	}
	return t
}

func convertStrings[T, F ~string](all []F) (as []T) {
	for _, s := range all {
		as = append(as, T(s))
	}
	return as
}

// changesRecord is what became of jobs. Elements name jobs by their place in Jobs, and nodes by theirs in Hosts, from 1 on.
type changesRecord struct {
	Jobs      []uint64       `msgpack:"j,omitempty"`
	Hosts     []string       `msgpack:"h,omitempty"`
	Ends      outcomeRecords `msgpack:"e,omitempty"`
	Notes     []noteRecord   `msgpack:"n,omitempty"`
	Marks     []grantRecord  `msgpack:"m,omitempty"`
	Pauses    []pauseRecord  `msgpack:"p,omitempty"`
	Begun     []int          `msgpack:"b,omitempty"` // jobs that have been told not to wait for their time
	Forgotten []uint64       `msgpack:"f,omitempty"` // jobs that are not remembered any more, or were refused
}

// An outcomeRecord is the outcome of N tasks from index First on.
type outcomeRecord struct {
	//lint:ignore U1000 msgpack reads it
	_msgpack struct{} `msgpack:",as_array"`
	Job      int
	First, N uint64
	State    uint8
	Exit     int32
	Host     int // 0: no node has run them
	Attempt  uint32
	Ran      int64 // microseconds, of each
	At       int64 // milliseconds since the job was submitted
	Reason   string
	Output   *outputRecord // of one task
	Tries    uint8
}

// outcomeRecords are decoded by hand: there may be a million.
type outcomeRecords []outcomeRecord

// DecodeMsgpack implements msgpack.CustomDecoder. It uses the room that the slice has.
func (all *outcomeRecords) DecodeMsgpack(d *msgpack.Decoder) error {
	n, err := d.DecodeArrayLen()
	*all = (*all)[:0]
	for ; n > 0 && err == nil; n-- {
		*all = append(*all, outcomeRecord{})
		err = (*all)[len(*all)-1].decode(d)
	}
	return err
}

func (r *outcomeRecord) decode(d *msgpack.Decoder) error {
	n, err := d.DecodeArrayLen()
	for i := 0; i < n && err == nil; i++ {
		switch i {
		case 0:
			r.Job, err = d.DecodeInt()
		case 1:
			r.First, err = d.DecodeUint64()
		case 2:
			r.N, err = d.DecodeUint64()
		case 3:
			r.State, err = d.DecodeUint8()
		case 4:
			r.Exit, err = d.DecodeInt32()
		case 5:
			r.Host, err = d.DecodeInt()
		case 6:
			r.Attempt, err = d.DecodeUint32()
		case 7:
			r.Ran, err = d.DecodeInt64()
		case 8:
			r.At, err = d.DecodeInt64()
		case 9:
			r.Reason, err = d.DecodeString()
		case 10:
			err = d.Decode(&r.Output)
		case 11:
			r.Tries, err = d.DecodeUint8()
		default: // of a later release
			err = d.Skip()
		}
	}
	return err
}

type outputRecord struct {
	Stdout    []byte `msgpack:"o,omitempty"`
	Stderr    []byte `msgpack:"e,omitempty"`
	OutLength int64  `msgpack:"l,omitempty"` // of all that was printed, if it is not what is kept
	ErrLength int64  `msgpack:"m,omitempty"`
	OutMissed int64  `msgpack:"p,omitempty"` // bytes in the middle that are not kept
	ErrMissed int64  `msgpack:"q,omitempty"`
	Dropped   bool   `msgpack:"d,omitempty"`
	Result    []byte `msgpack:"r,omitempty"`
	Peak      int64  `msgpack:"k,omitempty"`
}

// A noteRecord is a core.Note of N tasks from index First on.
type noteRecord struct {
	//lint:ignore U1000 msgpack reads it
	_msgpack              struct{} `msgpack:",as_array"`
	Job                   int
	First, N              uint64
	Fails, Losses, Smells uint8
	Incarnation           uint64 // of the attempt that failed last
	Attempt               uint32
	Suspect               bool
}

// A grantRecord is a core.Granted.
type grantRecord struct {
	Job   int            `msgpack:"j"`
	Below uint64         `msgpack:"b"`
	Peers []holderRecord `msgpack:"p"`
}

type holderRecord struct {
	//lint:ignore U1000 msgpack reads it
	_msgpack    struct{} `msgpack:",as_array"`
	Host        int
	Incarnation uint64
	Session     uint32
}

func newOutputRecord(k *output) *outputRecord {
	r := &outputRecord{Stdout: k.streams[0], Stderr: k.streams[1], OutLength: k.length[0], ErrLength: k.length[1], OutMissed: k.missing[0], ErrMissed: k.missing[1], Dropped: k.dropped, Result: k.result, Peak: k.peak}
	if r.OutLength == int64(len(r.Stdout)) {
		r.OutLength = 0
	}
	if r.ErrLength == int64(len(r.Stderr)) {
		r.ErrLength = 0
	}
	return r
}

func (r *outputRecord) output() *output {
	k := &output{result: r.Result, streams: [2][]byte{r.Stdout, r.Stderr}, length: [2]int64{r.OutLength, r.ErrLength}, missing: [2]int64{r.OutMissed, r.ErrMissed}, dropped: r.Dropped, peak: r.Peak}
	for i, b := range k.streams {
		if k.length[i] == 0 {
			k.length[i] = int64(len(b))
		}
	}
	return k
}

// encodeRecord returns a record of a kind.
func encodeRecord(kind byte, v any) []byte {
	b := bytes.NewBuffer([]byte{kind})
	e := msgpack.NewEncoder(b)
	e.UseCompactInts(true)
	_ = e.Encode(v) // memory has no errors, and the types above can all be encoded
	if b.Len() < minCompressSize {
		return b.Bytes()
	}
	packed := bytes.NewBuffer([]byte{kind | compressedBit})
	w, _ := flate.NewWriter(packed, flate.BestSpeed) // the level is valid
	_, _ = w.Write(b.Bytes()[1:])
	_ = w.Close()
	return packed.Bytes()
}

// An inflater is the other half. It may be used for one record after the other.
type inflater struct {
	r    io.Reader
	text bytes.Buffer
}

// open returns a record's kind and what follows it.
func (f *inflater) open(b []byte) (kind byte, text io.Reader, err error) {
	if len(b) == 0 {
		return 0, nil, errors.New("empty record")
	}
	kind, text = b[0]&^compressedBit, bytes.NewReader(b[1:])
	switch {
	case b[0]&compressedBit == 0:
		return kind, text, nil
	case f.r == nil:
		f.r = flate.NewReader(text)
	default:
		err = f.r.(flate.Resetter).Reset(text, nil) // as NewReader promises
	}
	return kind, io.LimitReader(f.r, maxInflatedSize), err
}

// decode returns a record's kind and the text that its value is to be read from, which is valid until the next call.
func (f *inflater) decode(b []byte) (kind byte, text []byte, err error) {
	kind, r, err := f.open(b)
	if err != nil || b[0]&compressedBit == 0 {
		return kind, b[min(1, len(b)):], err
	}
	f.text.Reset()
	if _, err = f.text.ReadFrom(r); err != nil {
		return kind, nil, fmt.Errorf("cannot decompress a journal record: %w", err)
	}
	return kind, f.text.Bytes(), nil
}

// journalRecords yields what the journal has of a job's files and first n tasks, and how many of them each record has. No job is whole without its files: they come before
// the tasks.
func (j *Job) journalRecords(n int) iter.Seq2[[]byte, int] {
	return func(yield func([]byte, int) bool) {
		files := j.Files()
		links := j.linkRecords()
		first := packedBodies{}
		if len(files) == 0 && links.Series == nil {
			first = j.tasks.pack(0, n)
		}
		begin := jobRecord{
			Home: string(j.ID.Home), Job: j.ID.Seq, Title: j.Title, Submitted: j.Submitted.UnixNano(), Terms: newTermsRecord(&j.terms), Header: j.encodedHeader, N: j.N, Tasks: first, At: j.notBefore.Load(), linkRecords: links,
		}
		if links.Series != nil {
			first.N = n
		}
		if !yield(encodeRecord(recordJob, begin), first.N) {
			return
		}
		for record := range fileRecords(j.ID.Seq, files) {
			if !yield(record, 0) {
				return
			}
		}
		for at := first.N; at < n; {
			more := j.tasks.pack(at, n)
			if !yield(encodeRecord(recordTasks, tasksRecord{Job: j.ID.Seq, First: at, Tasks: more}), more.N) {
				return
			}
			at += more.N
		}
	}
}

// A changesWriter gathers changes into records.
type changesWriter struct {
	write func(record []byte) error
	batch changesRecord
	jobs  map[uint64]int // indices into all.Jobs
	size  int
}

// jobIndex returns the place of a job.
func (w *changesWriter) jobIndex(j *Job) int {
	if n := len(w.batch.Jobs); n > 0 && w.batch.Jobs[n-1] == j.ID.Seq {
		return n - 1
	}
	k, ok := w.jobs[j.ID.Seq]
	if !ok {
		if w.jobs == nil {
			w.jobs = make(map[uint64]int)
		}
		k, w.batch.Jobs = len(w.batch.Jobs), append(w.batch.Jobs, j.ID.Seq)
		w.jobs[j.ID.Seq] = k
	}
	return k
}

// hostIndex returns the place of a node from 1 on.
func (w *changesWriter) hostIndex(p core.PeerID) int {
	if p == "" {
		return 0
	}
	return indexOrAppend(&w.batch.Hosts, string(p)) + 1
}

func indexOrAppend[T comparable](all *[]T, one T) int {
	i := slices.Index(*all, one)
	if i < 0 {
		i = len(*all)
		*all = append(*all, one)
	}
	return i
}

// addOutcome adds the outcome of n tasks.
func (w *changesWriter) addOutcome(j *Job, first, n uint64, o *outcome, host core.PeerID, k *output) error {
	e := outcomeRecord{
		Job: w.jobIndex(j), First: first, N: n, State: uint8(o.state), Exit: o.exit, Host: w.hostIndex(host), Attempt: o.attempt,
		Ran: o.ran.Microseconds(), At: o.endedAfter.Milliseconds(), Reason: o.reason, Tries: o.tries,
	}
	if k != nil {
		e.Output = newOutputRecord(k)
	}
	w.batch.Ends = append(w.batch.Ends, e)
	return w.flushIfFull(outcomeSize(o, k))
}

// outcomeSize is about how many bytes an outcome takes.
func outcomeSize(o *outcome, k *output) int {
	n := 24 + len(o.reason)
	if k != nil {
		n += 4 + int(k.size())
	}
	return n
}

func (w *changesWriter) addNote(j *Job, n core.Stretch[core.Note]) error {
	v := &n.Value
	w.batch.Notes = append(w.batch.Notes, noteRecord{
		Job: w.jobIndex(j), First: n.Lo, N: n.Len(), Fails: v.Fails, Losses: v.Losses, Smells: v.Smells, Incarnation: v.Failed.Incarnation, Attempt: v.Failed.N, Suspect: v.Suspect,
	})
	return w.flushIfFull(24)
}

func (w *changesWriter) addGrant(j *Job, g *core.Granted) error {
	m := grantRecord{Job: w.jobIndex(j), Below: g.Below}
	for _, h := range g.Peers {
		m.Peers = append(m.Peers, holderRecord{Host: w.hostIndex(h.Peer), Incarnation: h.Incarnation, Session: h.Session})
	}
	w.batch.Marks = append(w.batch.Marks, m)
	return w.flushIfFull(16 + 80*len(g.Peers))
}

func (w *changesWriter) addPause(j *Job) error {
	j.mu.Lock()
	w.batch.Pauses = append(w.batch.Pauses, pauseRecord{Job: w.jobIndex(j), Ends: j.crashes, Why: j.pauseReason})
	if j.startedEarly {
		w.batch.Begun = append(w.batch.Begun, w.jobIndex(j))
	}
	j.mu.Unlock()
	return w.flushIfFull(8)
}

func (w *changesWriter) flushIfFull(n int) error {
	if w.size += n; w.size < targetRecordSize {
		return nil
	}
	return w.flush()
}

func (w *changesWriter) flush() error {
	if w.size == 0 && len(w.batch.Forgotten) == 0 {
		return nil
	}
	err := w.write(encodeRecord(recordChanges, &w.batch))
	w.batch, w.jobs, w.size = changesRecord{}, nil, 0
	return err
}
