package session

import (
	"bufio"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An Owner is a run that has its home at a node.
type Owner interface {
	home.Owner
	// Opened is called first, when the node may have the job, and before Open or Resume returns it.
	Opened(*Job)
	// Idle is called after Job.Pause, when no peer has a task of the job, and when a node has been silent for so long that no outcome will come from a peer.
	Idle()
	// Left is called once when the node starts nothing more of the job. Closed: nor will it say anything more, since it has ended the connection. Else
	// outcomes from peers may still come, and perhaps Left again, with closed.
	Left(closed bool)
}

// A Job is a job of this process. Its home is a node. Its methods may be called concurrently. They block while the node does not read.
type Job struct {
	conn       net.Conn
	reader     *bufio.Reader
	owner      Owner
	number     atomic.Uint64 // of the job at the node; 0: not known yet
	goroutines sync.WaitGroup
	closed     chan struct{} // closed by Close

	executing atomic.Int64 // tasks that the node has started
	failures  atomic.Int64 // calls of Failed
	pingTimer *time.Timer  // for a ping
	shelf     proc.Shelf   // for outputs that the owner may keep for long
	ownerAcks bool         // the owner calls Kept

	replies []byte // frames to send before the next read from conn; used only by the goroutine that reads

	mu  sync.Mutex // guards buf, and writes
	buf []byte
}

const (
	// pingInterval is how often the run asks whether the node answers.
	pingInterval = 2 * time.Second
	// busyPingInterval is the same while the run executes tasks: the node lends the cores of a run that is silent.
	busyPingInterval = silenceTimeout * 2 / 5
	// nodeTimeout is how long the node may be silent, or not read. It counts twice, since this process may have been stopped itself.
	nodeTimeout = 5 * time.Second
	// maxOutputInMemory is how much of each output from a peer stays in memory; a longer one goes into a file.
	maxOutputInMemory = 64 << 10
)

// Open makes the node at the other end of a connection the home of a job of commands. header is what peers need to know of all its tasks. The owner is
// called from one goroutine.
func Open(conn net.Conn, t core.Terms, header []byte, a About, o Owner) (*Job, error) {
	return open(conn, t, header, a, nil, o)
}

// Resume is Open for a run that returns to its node, and waits until the node has taken the job. p is a job that the run had at an earlier process of the
// node: it is opened once more for the tasks that peers may have, and each of them gets its outcome, or Cancelled. The zero Past is a new job.
func Resume(conn net.Conn, t core.Terms, header []byte, a About, p Past, o Owner) (*Job, error) {
	return open(conn, t, header, a, &p, o)
}

func open(conn net.Conn, t core.Terms, header []byte, a About, p *Past, o Owner) (*Job, error) {
	f, err := openFrame(&t, header, a)
	if err != nil {
		conn.Close()
		return nil, err
	}
	if p != nil {
		f.nums[2], f.nums[3], f.text[5] = p.Job, p.Tasks, p.encodeSpans()
	}
	j := &Job{conn: conn, owner: o, closed: make(chan struct{}), pingTimer: time.NewTimer(pingInterval), ownerAcks: t.Carries}
	j.reader = bufio.NewReaderSize(replyingReader{j}, outputChunkSize)
	err = j.send(f) // if it fails, so does reading
	if p != nil {
		if err == nil {
			err = conn.SetReadDeadline(time.Now().Add(nodeTimeout))
		}
		if err == nil {
			f, err = readFrame(j.reader)
		}
		if err == nil && f.kind != frameOpened {
			err = errProtocol
		}
		if err != nil {
			conn.Close()
			return nil, err
		}
		j.number.Store(f.nums[0])
	}
	o.Opened(j)
	j.goroutines.Go(j.readLoop)
	j.goroutines.Go(j.pingLoop)
	return j, nil
}

// Number is what the node calls the job; 0: it has not said so yet.
func (j *Job) Number() uint64 { return j.number.Load() }

// Add adds n tasks, behind past ones that have their outcomes already and only take their numbers.
func (j *Job) Add(past, n uint64) error {
	return j.send(frame{kind: frameAdd, nums: [5]uint64{past, n}})
}

// Reads says what tasks read, so that they go where it is: see core.Inputs.
func (j *Job) Reads(all []core.Files) error {
	var out error
	for _, f := range all {
		out = errors.Join(out, j.send(frame{kind: frameInputFiles, nums: [5]uint64{f.Lo, f.Hi, uint64(max(0, f.Bytes))}, text: [6]string{joinPeers(f.At)}}))
	}
	return out
}

// Kept tells the node that the run has all of a task's outcome. The owner calls it for jobs on core.Terms with Carries, when the files are in their folder.
func (j *Job) Kept(i uint64) { _ = j.send(frame{kind: frameAck, nums: [5]uint64{i}}) } // a node that is gone does not need to know

// Rerun is called instead of Kept to discard an outcome that has MayRerun set. The node then starts the task on this
// machine. A node that is gone does not need to know.
func (j *Job) Rerun(of *core.Commit, reason string) {
	_ = j.send(frame{kind: frameRerun, nums: [5]uint64{of.Piece.Lo, uint64(of.State), uint64(max(of.Ran, 0))}, text: [6]string{string(of.Host), reason}})
}

// Pause has no further task start. What peers run comes to its end.
func (j *Job) Pause() error { return j.send(frame{kind: framePause}) }

// Cancel has no further task start, and ends what peers run. Stopped or Unconfirmed follows.
func (j *Job) Cancel() error { return j.send(frame{kind: frameCancel}) }

// Close ends the job at the node. It may be called once, and not by the owner's methods.
func (j *Job) Close() {
	close(j.closed)
	j.conn.Close()
	j.goroutines.Wait()
}

func (j *Job) send(f frame) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.buf = f.append(j.buf[:0])
	err := j.write(j.buf)
	if cap(j.buf) > outputChunkSize {
		j.buf = nil
	}
	return err
}

// write sends encoded frames. The caller holds mu.
func (j *Job) write(frames []byte) error {
	if err := j.conn.SetWriteDeadline(time.Now().Add(nodeTimeout)); err != nil {
		return err
	}
	_, err := j.conn.Write(frames)
	if err != nil {
		j.closeWrite() // part of a frame may have left
	}
	return err
}

// queueReply queues an answer to a frame of the node. The answers to all frames that arrived together leave with one write,
// so the node wakes up once for them.
func (j *Job) queueReply(f frame) { j.replies = f.append(j.replies) }

// A replyingReader reads from a job's connection, and sends the queued replies first.
type replyingReader struct{ job *Job }

func (r replyingReader) Read(p []byte) (int, error) {
	j := r.job
	if len(j.replies) > 0 {
		j.mu.Lock()
		_ = j.write(j.replies) // a node that is gone does not need to know
		j.mu.Unlock()
		if j.replies = j.replies[:0]; cap(j.replies) > outputChunkSize {
			j.replies = nil
		}
	}
	return j.conn.Read(p)
}

// closeWrite ends this side of the connection. The node ends its own when it has cancelled the job.
func (j *Job) closeWrite() {
	if c, ok := j.conn.(interface{ CloseWrite() error }); ok {
		_ = c.CloseWrite()
	} else {
		j.conn.Close()
	}
}

func (j *Job) pingLoop() {
	defer j.pingTimer.Stop()
	for {
		select {
		case <-j.closed:
			return
		case <-j.pingTimer.C:
			if j.send(frame{kind: framePing}) != nil {
				return
			}
			j.pingTimer.Reset(pingInterval) // before the look at what is executed: the next start may be now
			if j.executing.Load() > 0 {
				j.pingTimer.Reset(busyPingInterval)
			}
		}
	}
}

// readLoop does what the node says, until it closes the connection.
func (j *Job) readLoop() {
	r := j.reader
	arriving := make(map[outputKey]*proc.Spool)
	defer func() {
		for _, s := range arriving {
			s.Capture().Close()
		}
	}()
	for j.awaitFrame(r) {
		f, err := readFrame(r)
		if err != nil {
			break
		}
		j.handleFrame(&f, arriving)
	}
	select {
	case <-j.closed:
		return
	default:
	}
	j.conn.Close()
	j.owner.Left(true)
}

// An arrival is an output of a task that a peer has run.
type outputKey struct {
	task uint64
	name uint8
}

func (j *Job) handleFrame(f *frame, arriving map[outputKey]*proc.Spool) {
	i := f.nums[0]
	switch f.kind {
	case frameOpened:
		j.number.Store(i)
	case frameStart:
		if j.executing.Add(1) == 1 {
			j.pingTimer.Reset(busyPingInterval)
		}
		j.owner.Start(core.Run{Piece: core.Piece{Span: core.Span{Lo: i, Hi: i + 1}}, Fails: uint8(f.nums[1])}, func(e steal.End) { j.reportEnd(i, &e) })
	case frameHalt:
		j.owner.Order(i, steal.Halt)
	case frameFreeze:
		order := steal.Thaw
		if f.nums[1] == 1 {
			order = steal.Freeze
		}
		j.owner.Order(i, order)
	case frameTakeBack:
		j.owner.Order(i, steal.TakeBack)
	case frameDescribe:
		all, err := j.owner.Bodies(core.Span{Lo: f.nums[1], Hi: f.nums[2]}, int(f.nums[3]))
		if err != nil {
			all = nil
		}
		j.queueReply(frame{kind: frameAnswer, nums: [5]uint64{i}, text: [6]string{joinBodies(all)}})
	case frameOutput:
		k := outputKey{i, uint8(f.nums[1])}
		s := arriving[k]
		if s == nil {
			s = j.shelf.NewSpool(maxOutputInMemory)
			arriving[k] = s
		}
		_, _ = s.Write([]byte(f.text[0])) // which never fails: the capture tells what is missing
	case frameOutcome:
		c := core.Commit{
			Piece: core.Piece{Span: core.Span{Lo: i, Hi: i + 1}}, State: task.State(f.nums[1]), Exit: int32(f.nums[2]), Ran: time.Duration(f.nums[3]), Fails: uint8(f.nums[4]),
			Host: core.PeerID(f.text[0]), Reason: f.text[1], MayRerun: f.nums[4]&mayRerunBit != 0,
		}
		if f.text[2] != "" {
			c.Values = [][]byte{[]byte(f.text[2])}
		}
		var outputs []steal.Output
		for k, s := range arriving {
			if k.task == i {
				outputs = append(outputs, steal.Output{Index: i, Name: k.name, Data: s.Capture()})
				delete(arriving, k)
			}
		}
		j.owner.Ended(c, outputs)
		if !j.ownerAcks {
			j.queueReply(frame{kind: frameAck, nums: [5]uint64{i}})
		}
	case frameIdle:
		j.owner.Idle()
	case frameLeaving:
		j.owner.Left(false)
	case frameStopped:
		if f.text[0] == "" {
			j.owner.Told(core.Stopped{})
			return
		}
		j.owner.Told(core.Unconfirmed{Peers: splitPeers(f.text[0])})
	}
}

// awaitFrame waits until a frame begins; false: none comes. A node that is silent for long is left: Left(false).
func (j *Job) awaitFrame(r *bufio.Reader) bool {
	if r.Buffered() > 0 {
		return true
	}
	for silent := 0; ; silent++ {
		if silent < 2 && j.conn.SetReadDeadline(time.Now().Add(nodeTimeout)) != nil {
			return false
		}
		if silent == 2 {
			j.closeWrite()
			j.owner.Left(false)
			j.owner.Idle()
			if j.conn.SetReadDeadline(time.Time{}) != nil {
				return false
			}
		}
		_, err := r.Peek(1)
		if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
			return err == nil && j.conn.SetReadDeadline(time.Time{}) == nil
		}
	}
}

// reportEnd tells the node of the end of a task. A node that is gone does not need to know.
func (j *Job) reportEnd(i uint64, e *steal.End) {
	j.executing.Add(-1)
	f := frame{kind: frameEnded, nums: [5]uint64{i, uint64(e.State), uint64(uint32(e.Exit)), uint64(max(e.Ran, time.Duration(0)))}, text: [6]string{e.Reason}}
	switch {
	case e.State != task.Failed:
	case e.Smell:
		f.nums[4] = endNotStarted
	case e.Again:
		f.nums[4] = endRetry
	}
	_ = j.send(f)
}
