package jobfiles

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/machine"
)

// This file has what a node writes down of the jobs that it has left with others, in dirRemoteJobs. The name of each file begins with the job's:
//
//	JOB            the header with its files. It goes when all results are here
//	JOB+record     a leftRecord, in JSON. It stays, for filch fetch
//	JOB+commands   a list of leftCommands, in MessagePack
//	JOB+taken      leftJob.taken, each behind a byte that says what it is: a new home offers all results again
//	JOB+appends    an appended, in JSON, for the result that was being taken last
const (
	dirRemoteJobs = "left"

	suffixRecord, suffixCommands, suffixFetched, suffixAppends = "+record", "+commands", "+taken", "+appends"
	remoteRecordFormat                                         = 1

	// maxFinishedRecords is of how many jobs the record stays when all results are here, and maxListedPaths how many files a record names in one list.
	maxFinishedRecords, maxListedPaths = 64, 1000
)

// A remoteRecord is how a job stands that was left with another node.
type remoteRecord struct {
	Format    int             `json:"format"`
	Names     []string        `json:"names"` // of the jobs that were submitted together, and of those that go on with them: the last one is asked
	Copies    int             `json:"copies,omitempty"`
	Submitted time.Time       `json:"submitted"`
	Fetched   control.Fetched `json:"fetched"`
	Untold    bool            `json:"untold,omitempty"` // Fetched has trouble that no user has been shown yet
}

// storedCommands are those of one job, as they were submitted.
type storedCommands struct {
	Title       string
	Umask, Nice int
	Commands    []Command
	Array       *control.Array
}

// basePath is where a job is recorded.
func (l *RemoteJobs) basePath(id string) string { return filepath.Join(l.dir, url.PathEscape(id)) }

// add records jobs that were left together.
func (l *RemoteJobs) add(h *command.Header, all []control.Submission, submitted control.Submitted) error {
	j := &remoteJob{id: submitted.ID, header: h, statuses: []control.Job{submitted.Job}}
	if len(submitted.Together) > 0 {
		j.statuses = submitted.Together
	}
	j.Format, j.Copies, j.Submitted, j.Fetched.Dir = remoteRecordFormat, all[0].Copies, time.Now(), filepath.Join(h.Carry.Root, h.Carry.Dir)
	for _, one := range j.statuses {
		j.Names = append(j.Names, one.ID)
	}
	commands := make([]storedCommands, len(all))
	for i, s := range all {
		if commands[i] = (storedCommands{Title: s.Title, Umask: -1, Nice: s.Nice, Array: s.Array}); s.Umask != nil {
			commands[i].Umask = *s.Umask
		}
		for _, c := range s.Commands {
			commands[i].Commands = append(commands[i].Commands, Command{Argv: c.Argv, Line: c.Line})
		}
	}
	header, err := h.Append(nil)
	packed, packErr := msgpack.Marshal(commands)
	if err = errors.Join(err, packErr, os.MkdirAll(l.dir, 0o700)); err == nil {
		err = errors.Join(durable.Replace(l.basePath(j.id), bytes.NewReader(header)), l.writeRecord(j.id, &j.remoteRecord), durable.Replace(l.basePath(j.id)+suffixCommands, bytes.NewReader(packed)))
	}
	if err != nil {
		return fmt.Errorf("job %s is running, but this node cannot save the record that it needs to fetch the results later: %w", j.id, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jobs = append(l.jobs, j)
	return nil
}

func (l *RemoteJobs) writeRecord(id string, r *remoteRecord) error {
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.Replace(l.basePath(id)+suffixRecord, bytes.NewReader(b))
}

// updateRecord changes the record of a job. The caller holds j.fetching.
func (l *RemoteJobs) updateRecord(j *remoteJob, change func(*remoteRecord)) {
	l.mu.Lock()
	change(&j.remoteRecord)
	r := j.remoteRecord
	l.mu.Unlock()
	if err := l.writeRecord(j.id, &r); err != nil {
		l.node.Log.Warn("cannot save the status of a job that was submitted with --home", "job", j.id, "err", err)
	}
}

// restore takes up the jobs of earlier processes.
func (l *RemoteJobs) restore() {
	found, _ := os.ReadDir(l.dir)
	seen := make(map[string]bool)
	for _, d := range found {
		name, _, _ := strings.Cut(d.Name(), "+")
		id, err := url.PathUnescape(name)
		if err != nil || seen[id] || strings.Contains(d.Name(), durable.Unfinished) {
			continue
		}
		seen[id] = true
		j, err := l.loadJob(id)
		if err != nil {
			l.node.Log.Warn("cannot read the record of a job that was submitted with --home", "job", id, "err", err)
			continue
		}
		if j.header != nil {
			if err := l.files.Open(j.header.Carry, j.Submitted); err != nil {
				l.node.Log.Warn("cannot open the local directory of a job that was submitted with --home, so the job's result files stay on the node that --home named", "job", id, "err", err)
			}
		}
		l.jobs = append(l.jobs, j)
	}
	slices.SortFunc(l.jobs, func(a, b *remoteJob) int { return a.Submitted.Compare(b.Submitted) })
}

// loadJob returns a job as it was written down. Without a record its home is asked by its first name, and the members for a successor.
func (l *RemoteJobs) loadJob(id string) (*remoteJob, error) {
	j := &remoteJob{id: id}
	b, err := os.ReadFile(l.basePath(id) + suffixRecord)
	if err == nil {
		err = json.Unmarshal(b, &j.remoteRecord)
	}
	if j.Format > remoteRecordFormat {
		return nil, fmt.Errorf("the job's record has format %d, but this version of filch reads only format %d: upgrade filch", j.Format, remoteRecordFormat)
	}
	info, statErr := os.Stat(l.basePath(id))
	if err != nil || len(j.Names) == 0 {
		if statErr != nil {
			return nil, errors.Join(err, statErr)
		}
		j.remoteRecord = remoteRecord{Format: remoteRecordFormat, Names: []string{id}, Copies: 1, Submitted: info.ModTime()}
	}
	for _, name := range j.currentIDs() {
		j.statuses = append(j.statuses, control.Job{ID: name, State: control.JobDone, Submitted: j.Submitted, Durable: true})
	}
	if errors.Is(statErr, fs.ErrNotExist) {
		if j.statuses = j.statuses[len(j.statuses)-1:]; j.Fetched.Failed > 0 {
			j.statuses[0].State = control.JobFailed
		}
		return j, nil
	}
	if b, err = os.ReadFile(l.basePath(id)); err != nil {
		return nil, err
	}
	h, err := command.DecodeHeader(b)
	if err != nil || h.Carry == nil {
		return nil, cmp.Or(err, errors.New("the job's record does not say which files the job uses"))
	}
	for i := range j.statuses {
		j.statuses[i].State = control.JobRunning
	}
	j.header, j.pollError, j.Fetched.Dir = &h, "it has not answered yet", filepath.Join(h.Carry.Root, h.Carry.Dir)
	return j, nil
}

// finish ends what this node does for a job: all of its results are here. The caller holds j.fetching.
func (l *RemoteJobs) finish(j *remoteJob) {
	l.updateRecord(j, func(r *remoteRecord) {
		f := &r.Fetched
		f.Over, r.Untold = true, r.Untold || f.Lost || f.Failed+f.Deleted > 0
	})
	for _, end := range []string{"", suffixCommands, suffixFetched, suffixAppends} {
		_ = os.Remove(l.basePath(j.id) + end) // else the next process finds out again
	}
	l.files.Close(j.header.Carry)
	l.mu.Lock()
	defer l.mu.Unlock()
	j.header, j.fetchedIDs, j.commands, j.pollError = nil, nil, nil, ""
	fetched := 0
	for i, old := range slices.Backward(l.jobs) {
		if old.header != nil {
			continue
		}
		if fetched++; fetched > maxFinishedRecords {
			_ = os.Remove(l.basePath(old.id) + suffixRecord) // likewise
			l.jobs = slices.Delete(l.jobs, i, i+1)
		}
	}
}

// What an entry of the file with suffixFetched is. Eight bytes follow.
const entryResult, entryNewFile, entryChangedFile, fetchLogEntrySize = 'r', 'n', 'o', 9

// openFetchLog reads which results of a job are here, and returns the file to which others are added. The caller holds j.fetching.
func (l *RemoteJobs) openFetchLog(j *remoteJob) (*os.File, error) {
	name := l.basePath(j.id) + suffixFetched
	if j.fetchedIDs == nil {
		b, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if rest := len(b) % fetchLogEntrySize; rest > 0 { // the disk was full
			_ = os.Truncate(name, int64(len(b)-rest)) // else later results may be taken twice
		}
		l.mu.Lock()
		j.fetchedIDs, j.Fetched.Results, j.Fetched.Changed, j.Fetched.New = make(map[uint64]bool), 0, 0, 0
		for ; len(b) >= fetchLogEntrySize; b = b[fetchLogEntrySize:] {
			j.markFetched(nil, b[0], binary.LittleEndian.Uint64(b[1:]))
		}
		l.mu.Unlock()
	}
	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
}

// markFetched counts a result or a file once, and appends the entry for it to b. The caller holds j.fetching and RemoteJobs.mu.
func (j *remoteJob) markFetched(b []byte, kind byte, id uint64) []byte {
	if j.fetchedIDs[id] && id != 0 {
		return b
	}
	j.fetchedIDs[id] = true
	switch f := &j.Fetched; kind {
	case entryResult:
		f.Results++
	case entryNewFile:
		f.New++
		fallthrough
	default:
		f.Changed++
	}
	return binary.LittleEndian.AppendUint64(append(b, kind), id)
}

// sizesBeforeAppend has the sizes that files had before a result was appended to them, by the hashes of their paths.
type sizesBeforeAppend struct {
	Result uint64           `json:"result"`
	Sizes  map[uint64]int64 `json:"sizes"`
}

// appendRecorder returns what records these for a result. The record outlasts the process, and perhaps not a power failure. The caller holds j.fetching.
func (l *RemoteJobs) appendRecorder(j *remoteJob, result uint64) carry.Appending {
	var is sizesBeforeAppend
	return func(path string, size int64) int64 {
		name := l.basePath(j.id) + suffixAppends
		if is.Sizes == nil {
			if b, err := os.ReadFile(name); err != nil || json.Unmarshal(b, &is) != nil || is.Result != result || result == 0 || is.Sizes == nil {
				is = sizesBeforeAppend{result, make(map[uint64]int64)}
			}
		}
		if first, ok := is.Sizes[machine.HashName(path)]; ok {
			return first
		}
		is.Sizes[machine.HashName(path)] = size
		if b, err := json.Marshal(is); err == nil && os.WriteFile(name+durable.Unfinished, b, 0o600) == nil {
			_ = os.Rename(name+durable.Unfinished, name) // else a process that is killed now appends twice
		}
		return size
	}
}

// findSubmission returns the job in which this node has submitted a command. The caller holds j.fetching.
func (l *RemoteJobs) findSubmission(j *remoteJob, b *command.Body) (*storedCommands, error) {
	if j.commands == nil {
		packed, err := os.ReadFile(l.basePath(j.id) + suffixCommands)
		if err == nil {
			err = msgpack.Unmarshal(packed, &j.commands)
		}
		if err != nil {
			return nil, err
		}
	}
	for k := range j.commands {
		if j.commands[k].contains(b) {
			return &j.commands[k], nil
		}
	}
	return nil, errors.New("the command does not belong to a job that this machine submitted")
}

// contains reports whether a command is the one of its number.
func (of *storedCommands) contains(b *command.Body) bool {
	var is Command
	switch i := b.Seq - 1; {
	case of.Array != nil && len(of.Commands) == 1 && i <= of.Array.Last-of.Array.First:
		made := (&command.Series{Argv: of.Commands[0].Argv, Line: of.Commands[0].Line, First: of.Array.First}).At(int(i))
		is = Command{made.Argv, made.Line}
	case of.Array == nil && i < uint64(len(of.Commands)):
		is = of.Commands[i]
	default:
		return false
	}
	return is.Line == b.Line && slices.Equal(is.Argv, b.Argv)
}
