package home

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// The names of a task's outputs, as steal.Output has them.
const (
	Result uint8 = steal.LongValue // what a function returned, if it is long
	Stdout uint8 = 1
	Stderr uint8 = 2
	Files  uint8 = 3 // what a command has changed in the folder that it carries
)

// A Stage brings home what commands have changed in folders that they carry.
type Stage interface {
	// Stage puts the changes of a task on the disk, before its outcome is recorded; o has Index, State, Attempt and Ran of that. place brings them to their folder, when the outcome
	// is on the disk. An error is the task's outcome, but for ErrNoRoom. For a job with Files it is also called if nothing has changed: then changes is nil.
	// With mayRerun the error may be a *Discarded.
	Stage(j *Job, o Outcome, changes steal.Blob, mayRerun bool) (place func(), err error)
	// Waits returns why no task of a job may start: changes that others have made cannot come to its folder for now. Empty: tasks may. What it says changes with Table.Steer.
	Waits(j *Job) string
}

// stageWaitReason is Stage.Waits.
func (j *Job) stageWaitReason() string {
	if j.table.Stage == nil {
		return ""
	}
	return j.table.Stage.Waits(j)
}

// ErrNoRoom is returned by Stage for changes that have to wait: the outcome is neither recorded nor acknowledged until a later call takes them.
var ErrNoRoom = errors.New("there is no disk space for the command's result files")

// Discarded is returned by Stage for changes that conflict with the files at home. The outcome is not recorded, and
// the task runs again on this node.
type Discarded struct{ Reason string }

func (d *Discarded) Error() string { return d.Reason }

// stageChanges puts what a command has changed aside. place is called when its outcome is on the disk. If it is nil, the
// outcome is not to be recorded now, and stage has taken over the outputs.
func (j *Job) stageChanges(c *core.Commit, ran time.Duration, outputs []steal.Output) (place func()) {
	var changes steal.Blob
	if i := slices.IndexFunc(outputs, func(o steal.Output) bool { return o.Name == Files && o.Data != nil && o.Data.Len() > 0 }); i >= 0 {
		changes = outputs[i].Data
	}
	if j.table.Stage == nil || j.Kind != task.KindProc || c.State == task.Cancelled || changes == nil && len(j.Files()) == 0 {
		return func() {}
	}
	place, err := j.table.Stage.Stage(j, Outcome{Index: int(c.Piece.Lo), State: c.State, Attempt: c.Piece.Attempt.N, Ran: ran}, changes, c.MayRerun)
	discarded := new(Discarded)
	switch waits := errors.Is(err, ErrNoRoom); {
	case errors.As(err, &discarded):
		steal.CloseAll(outputs)
		_ = j.table.driver.Tell(core.Rerun{Of: *c, Reason: discarded.Reason}) // after a restart a task without an outcome runs again anyway
		return nil
	case waits && !j.Cancellation().Accepted:
		j.recordLater(*c, outputs)
		return nil
	case waits:
		c.State, c.Reason = task.Cancelled, "cancelled"
	case err != nil:
		c.State, c.Exit, c.Reason = task.Failed, exitFilchFailed, err.Error()
	}
	return place
}

// recordLater tries again to record an outcome that waits for room. If the table ends before, the task runs again after the next start.
func (j *Job) recordLater(c core.Commit, outputs []steal.Output) {
	time.AfterFunc(diskRetryInterval, func() {
		if !j.table.deferred.push(func() { j.recordCommit(c, outputs) }) {
			steal.CloseAll(outputs)
		}
	})
}

// exitFilchFailed is proc.ExitFilchFailed.
const exitFilchFailed = 125

// output is what is kept of what a task printed or returned.
type output struct {
	result     []byte
	streams    [2][]byte // standard output and error
	length     [2]int64  // of all of it
	missing    [2]int64  // bytes in the middle of it that text leaves out
	dropped    bool      // there was no room for it, or it made room for another
	signalExit int       // 128 and the signal that ended a command; 0: none
	reason     string
	peak       int64 // Printed.Peak
}

func (o *output) size() int64 {
	return int64(len(o.result) + len(o.streams[0]) + len(o.streams[1]))
}

// retainOutputs reads what is kept of the outputs of a commit, and closes them.
func (j *Job) retainOutputs(c core.Commit, outputs []steal.Output) map[uint32]*output {
	defer steal.CloseAll(outputs)
	kept := make(map[uint32]*output)
	of := func(index uint64) *output {
		k := kept[uint32(index)]
		if k == nil {
			k = new(output)
			kept[uint32(index)] = k
		}
		return k
	}
	for i, v := range c.Values {
		if len(v) > 0 {
			j.retainValue(of(c.Piece.Lo+uint64(i)), v)
		}
	}
	for _, o := range outputs {
		if o.Index < c.Piece.Lo || o.Index >= c.Piece.Hi || o.Data == nil {
			continue
		}
		k := of(o.Index)
		switch o.Name {
		case Stdout, Stderr:
			err := j.retainText(k, int(o.Name-1), o.Data.Reader(), o.Data.Len())
			k.dropped = k.dropped || err != nil
		case Result:
			most := int64(MaxResult)
			if j.terms.Durable {
				most = MaxDurable
			}
			b, err := io.ReadAll(io.LimitReader(o.Data.Reader(), most))
			if err != nil || o.Data.Len() > most {
				k.dropped = true
				continue
			}
			j.retainBytes(k, &k.result, b)
		}
	}
	return kept
}

// retainValue keeps what came with the outcome itself.
func (j *Job) retainValue(k *output, v []byte) {
	if j.parsePrinted == nil {
		j.retainBytes(k, &k.result, v)
		return
	}
	p, err := j.parsePrinted(v)
	if err != nil {
		k.reason = err.Error()
		return
	}
	k.peak = p.Peak
	if k.reason = p.Reason; p.Signal > 0 {
		k.signalExit = 128 + p.Signal
	}
	for i, b := range [][]byte{p.Stdout, p.Stderr} {
		_ = j.retainText(k, i, bytes.NewReader(b), int64(len(b))) // memory has no errors
	}
}

// Needs are what each task of the job holds while it runs.
func (j *Job) Needs() task.Resources { return j.terms.Needs }

// retainText keeps a stream of size bytes, or its beginning and its end.
func (j *Job) retainText(k *output, stream int, r io.Reader, size int64) error {
	b, missing, err := excerpt(r, size)
	k.length[stream], k.missing[stream] = size, missing
	j.retainBytes(k, &k.streams[stream], b)
	return err
}

// lineSearchLen is how much more than necessary excerpt leaves out, on each side, to cut between lines.
const lineSearchLen = 4 << 10

// excerpt reads a text of size bytes. If that is more than MaxKept, the result is its beginning, a line that says
// how many bytes are missing, and its end, where errors usually are.
func excerpt(r io.Reader, size int64) (text []byte, missing int64, err error) {
	if size <= MaxKept {
		text, err = io.ReadAll(io.LimitReader(r, MaxKept))
		return text, 0, err
	}
	head := make([]byte, MaxKept/2)
	n, err := io.ReadFull(r, head)
	if err != nil {
		return head[:n], 0, err
	}
	if err = skipBytes(r, size-MaxKept); err != nil {
		return head, 0, err
	}
	tail, err := io.ReadAll(io.LimitReader(r, MaxKept/2))
	if at := bytes.LastIndexByte(head[len(head)-lineSearchLen:], '\n'); at >= 0 {
		head = head[:len(head)-lineSearchLen+at+1]
	}
	if at := bytes.IndexByte(tail[:min(len(tail), lineSearchLen)], '\n'); at >= 0 {
		tail = tail[at+1:]
	}
	head, tail = trimPartialRunes(head, tail)
	missing = size - int64(len(head)+len(tail))
	text = slices.Clip(head)
	if text[len(text)-1] != '\n' {
		text = append(text, '\n')
	}
	return append(append(text, missingLine(missing)...), tail...), missing, err
}

func missingLine(n int64) string { return fmt.Sprintf("[filch: %d bytes are missing here]\n", n) }

// maxReaderLag is how many bytes a reader of a running command may be behind without missing some.
const maxReaderLag = 1 << 20

// Next reads what a running command has printed to a stream behind the first at bytes, for a reader that follows it, and returns how far the reader has come
// then: at most MaxKept bytes further, and no byte is left out. If all is set, or the reader is more than maxReaderLag behind, it gets the beginning and the end
// of all that follows instead, with a line in between as in the output that is kept in the end.
func Next(stream *io.SectionReader, at int64, all bool) (text []byte, to, missing int64, err error) {
	to = stream.Size()
	if at >= to {
		return nil, at, 0, nil
	}
	if !all && to-at <= maxReaderLag {
		to = min(to, at+MaxKept)
	}
	text, missing, err = excerpt(io.NewSectionReader(stream, at, to-at), to-at)
	return text, to, missing, err
}

// Mark returns a number for a start of a job's home, which counts attempts anew. Of a job that goes on at another node it is another one.
func Mark(job core.JobID, start uint64) uint32 {
	return crc32.ChecksumIEEE([]byte(job.Home)) + uint32(start)
}

// Counted reports whether the outcome of a task is that of the attempt n, which began since the home's start with a Mark. After a later start n alone decides,
// since the journal does not have the other one.
func (j *Job) Counted(index int, start, n uint32) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	o := j.outcomes.at(index)
	return o.attempt == n && (o.startMark == start || o.startMark == 0)
}

// Without removes from what is kept of the output the first bytes of each stream, which a reader has had while the command ran.
func (o *Outcome) Without(stdout, stderr int64) {
	o.Stdout, o.StdoutMissing = excerptAfter(o.Stdout, o.StdoutLength, o.StdoutMissing, stdout)
	o.Stderr, o.StderrMissing = excerptAfter(o.Stderr, o.StderrLength, o.StderrMissing, stderr)
}

// excerptAfter returns what an excerpt has behind the first at bytes of its text, which had so many bytes in all.
func excerptAfter(text []byte, length, missing, at int64) ([]byte, int64) {
	if missing == 0 || at == 0 || len(text) == 0 {
		return text[min(at, int64(len(text))):], missing
	}
	from := min(len(text), MaxKept/2-lineSearchLen-utf8.UTFMax) // the command may have printed such a line itself, too
	_, tail, found := bytes.Cut(text[from:], []byte(missingLine(missing)))
	if !found {
		return text, missing
	}
	gap := length - int64(len(tail)) // where the tail begins
	switch {
	case at <= gap-missing:
		return text[at:], missing
	case at < gap:
		return append([]byte(missingLine(gap-at)), tail...), gap - at
	}
	return tail[min(at-gap, int64(len(tail))):], 0
}

// trimPartialRunes removes the parts of characters between which the middle was left out.
func trimPartialRunes(head, tail []byte) (h, t []byte) {
	for n := 1; n < utf8.UTFMax && n <= len(head); n++ {
		if last := head[len(head)-n:]; utf8.RuneStart(last[0]) {
			if !utf8.FullRune(last) {
				head = head[:len(head)-n]
			}
			break
		}
	}
	for n := 1; n < utf8.UTFMax && len(tail) > 0 && !utf8.RuneStart(tail[0]); n++ {
		tail = tail[1:]
	}
	return head, tail
}

// skipBytes leaves n bytes out, without reading them where the reader can do that.
func skipBytes(r io.Reader, n int64) error {
	if s, ok := r.(io.Seeker); ok {
		_, err := s.Seek(n, io.SeekCurrent)
		return err
	}
	_, err := io.CopyN(io.Discard, r, n)
	return err
}

// retainBytes keeps b as a part of an output, if there is room.
func (j *Job) retainBytes(k *output, to *[]byte, b []byte) {
	if !j.table.reserveOutput(int64(len(b))) {
		k.dropped = true
		return
	}
	*to = b
}

// dropOutputs lets go of all outputs and returns how many bytes that was. The table's mu is
// held.
func (j *Job) dropOutputs() (size int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, k := range j.outputs {
		size += k.size()
		k.dropped = k.dropped || k.size() > 0
		k.result, k.streams = nil, [2][]byte{}
	}
	return size
}

// readResult reads what a function returned from an output that travelled by itself.
func readResult(outputs []steal.Output, index uint64) ([]byte, error) {
	for _, o := range outputs {
		if o.Index != index || o.Name != Result || o.Data == nil {
			continue
		}
		if o.Data.Len() > MaxResult {
			return nil, limitError("bytes of a result", int(o.Data.Len()), MaxResult)
		}
		return io.ReadAll(o.Data.Reader())
	}
	return nil, nil
}
