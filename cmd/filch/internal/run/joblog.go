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

// A joblog writes the file of --joblog. A nil *joblog does nothing. It is safe for concurrent use.
//
// Each line is written immediately and in one piece, so that the log lists the finished tasks even if filch crashes. In
// GNU parallel's dialect, however, --keep-order also orders the log. After a crash, --resume then repeats the tasks
// that had finished but were still waiting for their turn to print.
type joblog struct {
	file          *os.File
	sequencer     *parallel.Sequencer // orders the entries and writes them to file
	alreadyLogged parallel.Finished   // the tasks that the log listed when the run resumed

	matchByNumber bool // a logged task counts as done even if its command has changed
	rerunFailed   bool // a logged task that failed does not count as done
}

// openJoblog opens the file of --joblog, or returns nil without that flag. As in GNU parallel, a path that begins with
// "+" is appended to. --resume, --resume-failed and --retry-failed also keep the existing entries.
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
	order := parallel.Arrange{KeepOrder: o.print.keepOrder && o.activeDialect().joblogKeepsOrder}
	l := &joblog{file: f, sequencer: parallel.NewSequencer(f, io.Discard, order), matchByNumber: o.activeDialect().resumeByNumber, rerunFailed: o.joblog.resumeFailed}
	if err := l.load(resume); err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot append to the job log %s: %w", name, err)
	}
	return l, nil
}

// prepareJoblog truncates f, unless keep is true. If f is not a job log, it returns an error and leaves f unchanged.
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

// load reads the existing entries, removes an incomplete last line that a killed writer has left, and writes the header
// if it is missing.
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
			l.alreadyLogged.Remove(e.Seq)
		case resume:
			l.alreadyLogged.Add(e)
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

// isDone reports whether the resumed log lists the task with this number and command as done.
func (l *joblog) isDone(seq uint64, command string) bool {
	if l != nil && l.matchByNumber {
		return l.alreadyLogged.HasNumber(seq)
	}
	return l != nil && l.alreadyLogged.Has(seq, command) // needs no lock, because alreadyLogged is not modified after load
}

// add appends the entry of a finished task to the log.
func (l *joblog) add(e parallel.Entry) error {
	if l == nil {
		return nil
	}
	err := l.sequencer.Put(parallel.Output{Seq: e.Seq, Stdout: outputStream{inlineBlob(e.AppendTo(nil))}})
	if written := new(parallel.WriteError); errors.As(err, &written) {
		err = written.Err // the WriteError would blame standard output
	}
	if err != nil {
		return fmt.Errorf("cannot write the job log: %w", err)
	}
	return nil
}

// skip records that a task gets no entry, so that later entries do not wait for it.
func (l *joblog) skip(seq uint64) {
	if l != nil {
		l.sequencer.Put(parallel.Output{Seq: seq}) // any error is reported again by the next add
	}
}

// close writes the entries that are still waiting for earlier tasks, and closes the file.
func (l *joblog) close() error {
	if l == nil {
		return nil
	}
	return errors.Join(l.sequencer.Drain(), l.sequencer.Close(), l.file.Close())
}

// A retryFeed is the feed for --retry-failed. It yields the commands that a job log lists as failed, with their
// original numbers. Only their offsets in the log are stored in memory.
type retryFeed struct {
	log     *os.File
	logEnd  parallel.JoblogEnd
	seqs    []uint64
	offsets map[uint64]int64 // file offset of each failed task's last entry, by task number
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
