package run

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A joblog is the file of --joblog. A nil *joblog is none. It is safe for
// concurrent use. Each line is written at once and as a whole, so that what has ended is
// known whatever happens to us. GNU parallel's log has the order of the inputs with --keep-order: there --resume after a crash runs
// a task again whose output still waited for its turn.
type joblog struct {
	file      *os.File
	sequencer *parallel.Sequencer // writes to file
	done      parallel.Finished   // with --resume: what the log had

	matchByNumber bool // a task in the log is done whatever its command is now
	rerunFailed   bool // one that failed is not
}

// openJoblog opens the log of --joblog; as with parallel, "+path" is to add to it. With --resume and its kin what
// it has is read, and added to.
func (p *runPlan) openJoblog() (*joblog, error) {
	if p.options.joblog.file == "" {
		return nil, nil
	}
	resume := p.options.joblog.resume || p.options.joblog.resumeFailed
	name, add := strings.CutPrefix(p.options.joblog.file, "+")
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, fmt.Errorf("cannot open the job log: %w", err)
	}
	if err := prepareJoblog(f, add || resume || p.options.joblog.retryFailed); err != nil {
		f.Close()
		return nil, fmt.Errorf("--joblog %s: %w", name, err)
	}
	o := p.options
	order := parallel.Arrange{KeepOrder: o.print.keepOrder && o.activeDialect().logsInOrder}
	l := &joblog{file: f, sequencer: parallel.NewSequencer(f, io.Discard, order), matchByNumber: o.activeDialect().resumeByNumber, rerunFailed: o.joblog.resumeFailed}
	if err := l.load(resume); err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot append to the job log %s: %w", name, err)
	}
	return l, nil
}

// prepareJoblog empties f, or keeps what is in it to add to that. A file that is no job log stays as it is.
func prepareJoblog(f *os.File, keep bool) error {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	if err := parallel.CheckJoblog(f); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil || keep {
		return err
	}
	return f.Truncate(0)
}

// load reads what the log has, cuts off a line that was torn when its writer was killed, and writes the header if
// there is none.
func (l *joblog) load(resume bool) error {
	info, err := l.file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		if err == nil && resume {
			err = errors.New("the job log must be a regular file, so that filch can read it back")
		}
		if err == nil {
			_, err = io.WriteString(l.file, parallel.JoblogHeader)
		}
		return err
	}
	end, err := parallel.ReadJoblog(l.file, func(e parallel.Entry, _ int64) {
		switch {
		case l.rerunFailed && e.Failed():
			l.done.Remove(e.Seq)
		case resume:
			l.done.Add(e)
		}
	})
	if err != nil {
		return err
	}
	if err := l.file.Truncate(end.Whole); err != nil {
		return err
	}
	if _, err := l.file.Seek(end.Whole, io.SeekStart); err != nil {
		return err
	}
	switch {
	case end.Whole == 0:
		_, err = io.WriteString(l.file, parallel.JoblogHeader)
	case end.Open:
		_, err = io.WriteString(l.file, end.Newline)
	}
	return err
}

// isAlreadyDone reports whether a task with this command is in the log that is resumed.
func (l *joblog) isDone(seq uint64, command string) bool {
	if l != nil && l.matchByNumber {
		return l.done.HasNumber(seq)
	}
	return l != nil && l.done.Has(seq, command) // not changed after begin
}

// add writes an entry.
func (l *joblog) add(e parallel.Entry) error {
	if l == nil {
		return nil
	}
	err := l.sequencer.Put(parallel.Output{Seq: e.Seq, Stdout: outputStream{inlineBlob(e.AppendTo(nil))}})
	if written := new(parallel.WriteError); errors.As(err, &written) {
		err = written.Err // it is not standard output that fails
	}
	if err != nil {
		return fmt.Errorf("cannot write the job log: %w", err)
	}
	return nil
}

// skip says that a task gets no entry, so that others do not wait for it.
func (l *joblog) skip(seq uint64) {
	if l != nil {
		l.sequencer.Put(parallel.Output{Seq: seq}) // an error comes again with the next entry
	}
}

// close writes what waits for tasks that have not ended, and closes the file.
func (l *joblog) close() error {
	if l == nil {
		return nil
	}
	return errors.Join(l.sequencer.Drain(), l.sequencer.Close(), l.file.Close())
}

// A retries is the feed of --retry-failed: the commands that a job log has as failed, with their numbers. Only their places in the log are in memory.
type retryFeed struct {
	log     *os.File
	logEnd  parallel.JoblogEnd
	seqs    []uint64
	offsets map[uint64]int64 // of the last entries
}

func openRetryFeed(path string) (*retryFeed, error) {
	name := strings.TrimPrefix(path, "+")
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("--retry-failed: cannot read the job log: %w", err)
	}
	r := &retryFeed{log: f, offsets: make(map[uint64]int64)}
	if err = parallel.CheckJoblog(f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("--retry-failed: %s: %w", name, err)
	}
	var last parallel.Entry
	r.logEnd, err = parallel.ReadJoblog(f, func(e parallel.Entry, at int64) {
		if delete(r.offsets, e.Seq); e.Failed() {
			r.offsets[e.Seq] = at
		}
		last = e
	})
	if err == nil && r.logEnd.Open && last.Failed() {
		err = fmt.Errorf("the last line has no newline, so its command may be truncated: %s: if the command is complete, add a newline with \"echo >> FILE\"; otherwise remove the line", abbreviate(last.Command))
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("--retry-failed: %s: %w", name, err)
	}
	r.seqs = slices.Sorted(maps.Keys(r.offsets))
	return r, nil
}

// Next implements parallel.Feed.
func (r *retryFeed) Next() (parallel.Row, error) {
	if len(r.seqs) == 0 {
		return parallel.Row{}, io.EOF
	}
	seq := r.seqs[0]
	r.seqs = r.seqs[1:]
	line, err := bufio.NewReader(io.NewSectionReader(r.log, r.offsets[seq], 1<<62)).ReadString('\n')
	if err != nil {
		return parallel.Row{}, fmt.Errorf("--retry-failed: the job log has changed since filch began to read it: %w", err)
	}
	e, err := r.logEnd.Entry(line)
	return parallel.Row{Seq: seq, Columns: []string{e.Command}, Sources: 1}, err
}

// Close implements parallel.Feed.
func (r *retryFeed) Close() error { return r.log.Close() }
