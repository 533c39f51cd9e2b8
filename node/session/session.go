// Package session connects a `filch run` with the node of its machine, when the node is the home of the run's job.
//
// The run owns the job: it adds tasks, executes those that the node starts, and keeps all outcomes (home.Owner). What a task is and
// what it prints travels only if a peer runs it. On the connection, a Unix socket, each side sends frames: a kind, numbers, and texts or data.
//
//	open     run    most tasks at a time here, 1: also on fewer cores; the run's name for the node, what its user calls it, what it runs, terms, header.
//	                Of a job that the run had at the node's earlier process: its number, its tasks; which of them have no outcome
//	add      run    tasks that have their outcomes already, new tasks behind them
//	ended    run    task, state, exit code, time in nanoseconds, 1: it is to start again, 2: it could not start; why
//	told     run    question; what the tasks are, or nothing. Question 0: a task that has failed, and its command
//	kept     run    task: its outcome from a peer is safe here
//	rerun    run    task, state, time; the node that ran it, why. In place of kept, after an outcome with mayRerun: it is discarded, and the task starts here
//	reads    run    span, bytes; peers: each of the tasks, which may be yet to come, reads files of so many bytes, and these peers have them
//	pause    run    no further task is to start. The node answers with idle when no peer has any
//	cancel   run    the same, and what peers run ends. The node answers with stopped, and the peers that have not confirmed that
//	opened   node   the job's number
//	start    node   there is a core for a task; how often it has failed
//	halt     node   a task has its outcome from elsewhere: end it
//	freeze   node   task; 1: stop it for a while, 0: it goes on. Only for jobs whose terms allow it, as the next
//	take     node   task: its memory or devices are needed. End it, as cancelled, so that it starts again
//	ask      node   question, span, bytes: what are the first of these tasks? No bytes: a user asks, and no peer gets the answer
//	output   node   task, stream; a part of what it printed at a peer
//	outcome  node   task, state, exit code, time, failures before and mayRerun; the node that ran it, why it failed, its value. Cancelled: it has none, and is the run's again
//	leaving  node   the node is about to end: it starts nothing more, and waits for what peers run
//	ping     both   the node sends it back
//
// The connection is the job's life. When it ends, the node cancels the job and counts what the run executes as ended. The run goes on: what runs
// comes to its end, and another home gets the rest (cmd/filch/client.go).
//
// # What a peer may have
//
// A peer cannot start a task before the node has asked the run what the task is. So the run knows which of its tasks may run
// elsewhere: those that it has described. All others can start at another home at once, also while the node is only stopped. The described
// ones can when a lease has passed since the node closed the connection: it closes its end only after it has cancelled the job, or by dying. If the
// node is back before that, the run opens the old job once more for these tasks alone: peers that run them go on, and report to the node's new process.
//
// Rejected: to send descriptions ahead. Each grant would have to wait until the run has heard of it, and most tasks start here, where nothing
// needs to be described. An answer to open: a node that cannot take the job closes the connection, which the run has to bear at any time.
// Credit for outputs: the run reads at once, and keeps what it cannot print yet.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package session

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A kind says what a frame is.
type kind uint8

const (
	frameOpen kind = iota + 1
	frameAdd
	frameEnded
	frameTold
	frameKept
	framePause
	frameCancel
	frameOpened
	frameStart
	frameHalt
	frameAsk
	frameOutput
	frameOutcome
	frameLeaving
	frameIdle
	frameStopped
	framePing
	frameReads
	frameFreeze
	frameTake
	frameRerun
	kinds
)

// mayRerun is added to the number of failures in frameOutcome if the node accepts frameRerun for the task. Runs of
// earlier releases read only the lowest byte.
const mayRerun = 1 << 8

// A shape is how many numbers a frame of a kind has, and how long its texts may be.
type shape struct {
	numbers int
	texts   []int
}

const (
	maxText = 4096     // bytes; a longer one is cut
	maxData = 32 << 20 // bytes: more than the descriptions that answer one question
	maxTask = 1 << 48  // tasks of a job
)

var shapes = [kinds]shape{
	frameOpen:    {4, []int{maxText, maxText, maxText, maxData, maxData, maxData}},
	frameOpened:  {1, nil},
	frameAdd:     {2, nil},
	frameEnded:   {5, []int{maxText}},
	frameTold:    {1, []int{maxData}},
	frameKept:    {1, nil},
	frameRerun:   {3, []int{maxText, maxText}},
	frameReads:   {3, []int{maxData}},
	frameStart:   {2, nil},
	frameHalt:    {1, nil},
	frameFreeze:  {2, nil},
	frameTake:    {1, nil},
	frameAsk:     {4, nil},
	frameOutput:  {2, []int{maxData}},
	frameOutcome: {5, []int{maxText, maxText, maxData}},
	frameStopped: {0, []int{maxData}},
}

// A frame is a message.
type frame struct {
	kind kind
	n    [5]uint64
	text [6]string
}

// About is what a run says of itself.
type About struct {
	ID   core.PeerID // its name for the node: see NewID
	Job  string      // its name for people
	Runs string      // its command line

	Tenant string  // that its terms name
	Report *Report // set by the node, and filled while the run is connected
}

// append encodes a frame behind b.
func (f *frame) append(b []byte) []byte {
	b = append(b, byte(f.kind))
	s := &shapes[f.kind]
	for _, n := range f.n[:s.numbers] {
		b = binary.AppendUvarint(b, n)
	}
	for k, most := range s.texts {
		text := f.text[k]
		if most == maxText {
			text = strings.ToValidUTF8(text[:min(len(text), maxText)], "")
		}
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return b
}

var errFrame = errors.New("protocol error between \"filch run\" and the node")

// readFrame reads a frame. The error is io.EOF where the connection ends between frames.
func readFrame(r *bufio.Reader) (f frame, err error) {
	k, err := r.ReadByte()
	if err != nil {
		return f, err
	}
	if f.kind = kind(k); f.kind == 0 || f.kind >= kinds {
		return f, fmt.Errorf("%w: the message type %d is unknown", errFrame, k)
	}
	s := &shapes[f.kind]
	for i := range s.numbers {
		if f.n[i], err = binary.ReadUvarint(r); err != nil {
			return f, fmt.Errorf("%w: %w", errFrame, err)
		}
	}
	for k, most := range s.texts {
		if f.text[k], err = readText(r, most); err != nil {
			return f, err
		}
	}
	return f, nil
}

func readText(r *bufio.Reader, most int) (string, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil || n > uint64(most) {
		return "", fmt.Errorf("%w: a string of %d bytes is too long or cannot be read: %w", errFrame, n, err)
	}
	var text strings.Builder
	if _, err := io.CopyN(&text, r, int64(n)); err != nil { // which takes memory for what comes, not for what was announced
		return "", fmt.Errorf("%w: %w", errFrame, err)
	}
	if most == maxText && !utf8.ValidString(text.String()) {
		return "", fmt.Errorf("%w: a string is not valid UTF-8", errFrame)
	}
	return text.String(), nil
}

// joinPeers and splitPeers are for lists of peers, the names of which have no spaces.
func joinPeers(all []core.PeerID) string {
	var text strings.Builder
	for k, p := range all {
		text.WriteString(strings.Repeat(" ", min(k, 1)) + string(p))
	}
	return text.String()
}

func splitPeers(text string) (all []core.PeerID) {
	for _, p := range strings.Fields(text) {
		all = append(all, core.PeerID(p))
	}
	return all
}

// A Past is a job that a run had at an earlier process of its node.
type Past struct {
	Job   uint64      // its number: Job.Number
	Tasks uint64      // that it had
	Out   []core.Span // that may be at peers
}

func (p *Past) spans() string {
	var b []byte
	for _, s := range p.Out {
		b = binary.AppendUvarint(binary.AppendUvarint(b, s.Lo), s.Hi)
	}
	return string(b)
}

// past is the job that a frame takes up again; nil: a new one.
func (f *frame) past() (*Past, error) {
	if f.n[2] == 0 {
		return nil, nil
	}
	p := &Past{Job: f.n[2], Tasks: f.n[3]}
	b := []byte(f.text[5])
	for len(b) > 0 {
		lo, n := binary.Uvarint(b)
		hi, m := binary.Uvarint(b[max(n, 0):])
		if n <= 0 || m <= 0 || lo >= hi || hi > p.Tasks {
			return nil, fmt.Errorf("%w: the task range %d to %d is invalid for a job of %d tasks", errFrame, lo, hi, p.Tasks)
		}
		p.Out, b = append(p.Out, core.Span{Lo: lo, Hi: hi}), b[n+m:]
	}
	if p.Tasks > maxTask || len(p.Out) == 0 {
		return nil, fmt.Errorf("%w: cannot resume the job: either it has too many tasks (%d), or all of them have finished", errFrame, p.Tasks)
	}
	return p, nil
}

// discarded returns the outcome that a frameRerun discards, without its job.
func (f *frame) discarded() core.Commit {
	i := min(f.n[0], maxTask)
	return core.Commit{Piece: core.Piece{Span: core.Span{Lo: i, Hi: i + 1}}, State: task.State(f.n[1]), Ran: time.Duration(min(f.n[2], 1<<62)), Host: core.PeerID(f.text[0])}
}

// openFrame is what opens a job on these terms. header is what its tasks have in common, for peers.
func openFrame(t *core.Terms, header []byte, a About) (frame, error) {
	terms, err := wire.AppendTerms(nil, t)
	f := frame{kind: frameOpen, text: [6]string{string(a.ID), a.Job, a.Runs, string(terms), string(header)}, n: [5]uint64{uint64(t.Here)}}
	if t.Over {
		f.n[1] = 1
	}
	return f, err
}

// terms are those that a frame opens a job on.
func (f *frame) terms() (t core.Terms, err error) {
	const most = 1 << 20 // cores and tasks at a time, far above what any machine has
	if t, err = wire.ParseTerms([]byte(f.text[3])); err != nil {
		return t, fmt.Errorf("%w: %w", errFrame, err)
	}
	here, cores := f.n[0], t.Needs.Cores
	if t.Kind != task.KindProc || cores < 0 || cores > task.Count(most) || t.Needs.Memory < 0 || t.Nice < -nices || t.Nice >= nices || here == 0 || here > most || f.n[1] > 1 {
		return t, fmt.Errorf("%w: the job's settings are invalid (%v cores, %d bytes of memory, nice value %d, %d tasks at a time)", errFrame, cores, t.Needs.Memory, t.Nice, here)
	}
	t.Here, t.Over, t.Receipts = uint32(here), f.n[1] == 1, true
	return t, nil
}

const nices = 20 // nice values are from -20 to 19

// prefix begins the name of every run, and of nothing else: those of nodes are libp2p's.
const prefix = "run-"

const idBytes = 16

// NewID returns a name for a run that none has had before.
func NewID() core.PeerID {
	var b [idBytes]byte
	rand.Read(b[:]) // never fails
	return core.PeerID(prefix + hex.EncodeToString(b[:]))
}

// IsRun tells whether a name is that of a run, of whatever node.
func IsRun(p core.PeerID) bool {
	rest, ok := strings.CutPrefix(string(p), prefix)
	return ok && len(rest) == 2*idBytes && strings.Trim(rest, "0123456789abcdef") == ""
}
