package run

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/command/secretenv"
)

// This file implements --retry-failed. It repeats a task in its directory, and refuses if the task could get another machine
// or another input. Under the name parallel, it runs the text of each command, as GNU parallel does.

// resumeAdvice is the remedy for a task that --retry-failed cannot repeat.
const resumeAdvice = "repeat the original command line with --resume-failed instead"

// openRetryInputs returns the inputs for --retry-failed, which are the failed commands in the job log.
func (p *runPlan) openRetryInputs(syntax parallel.Syntax) (*runInputs, error) {
	o := p.options
	isVerbatim := o.activeDialect().retriesTextOnly
	rows, err := openRetryFeed(o.joblog.file, isVerbatim)
	if err != nil {
		return nil, err
	}
	in := &runInputs{Source: inputs.Source{Rows: rows}, tagsOutput: o.print.tag}
	in.Template, err = parallel.ParseTemplate(nil, parallel.Style{Syntax: syntax})
	if err == nil && !isVerbatim {
		in.dirOf, err = p.restoreTasks(rows)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--retry-failed: %w", err), rows.Close())
	}
	return in, nil
}

// restoreTasks returns an error unless this run can repeat all tasks of rows. It gives the run their directory, and returns
// the value of runInputs.dirOf.
func (p *runPlan) restoreTasks(rows *retryFeed) (dirOf func(parallel.Row) string, err error) {
	o := p.options
	if o.print.results != "" {
		return nil, errors.New("the job log lacks the inputs after which --results names its files: " + resumeAdvice)
	}
	var keys []taskRecordKey
	for _, seq := range rows.seqs {
		keys = append(keys, rows.failed[seq].key)
	}
	records, environments := loadTaskRecords(keys)
	ownFlags := o.describeTasks("").flags
	dirs, runDir, hasOwnDirs := make(map[uint64]string), "", false
	unset := newUnsetVariables(environments, secretenv.Names(o.job.Env))
	for _, seq := range rows.seqs {
		entry := rows.failed[seq]
		record := records[entry.key]
		if record != nil && record.obstacle == "--each" {
			return nil, fmt.Errorf("task %d ran on the node %s, with --each: repeat the original command line, and select only the failed nodes: %s", seq, entry.host, rows.hostFlags())
		}
		if record, err = p.recordToRepeat(entry, record, ownFlags); err != nil {
			return nil, fmt.Errorf("task %d %w", seq, err)
		}
		command, err := rows.commandOf(seq)
		if err != nil {
			return nil, err
		}
		if err := unset.check(entry, record, command); err != nil {
			return nil, fmt.Errorf("task %d %w", seq, err)
		}
		runDir, dirs[seq] = cmp.Or(runDir, record.runDir), record.dir
		hasOwnDirs = hasOwnDirs || record.dir != runDir
		if slices.Contains(record.flags, localRunFlag) && !o.job.selectsNodes(o.isSet) {
			o.job.Demands.Local = true
		}
	}
	if current, _ := filepath.Abs(p.dir); runDir != current {
		p.dir = runDir
	}
	if !hasOwnDirs {
		return nil, nil
	}
	return func(row parallel.Row) string { return dirs[row.Seq] }, nil
}

// unsetVariables finds the variables that failed tasks had, and that this run lacks.
type unsetVariables struct {
	names map[taskRecordKey][]string // for each environmentRecord

	// finder is reused while the tasks have the same environment and directory. A run may have a directory for each task.
	finder      *secretenv.Finder
	environment taskRecordKey
	dir         string
}

// newUnsetVariables compares the stored environments with that of this process and the names of --env, which are in given.
func newUnsetVariables(environments map[taskRecordKey]*environmentRecord, given []string) *unsetVariables {
	u := &unsetVariables{names: make(map[taskRecordKey][]string)}
	for key, environment := range environments {
		u.names[key] = slices.DeleteFunc(environment.names, func(name string) bool {
			_, isSet := os.LookupEnv(name)
			return isSet || slices.Contains(given, name) || name == "_" || name == "OLDPWD"
		})
	}
	return u
}

// check returns an error if the command of a task uses an unset variable, or if the names of its variables are lost. The text
// of an error continues the name of the task.
func (u *unsetVariables) check(entry failedEntry, record *taskRecord, command string) error {
	environment := taskRecordKey{entry.key.day, record.variables}
	names, isStored := u.names[environment]
	if !isStored && record.variables != "" { // without any record, the user has vouched for the task with --workdir
		return errors.New("has no record of the variables with which it ran: " + resumeAdvice)
	}
	if len(names) == 0 {
		return nil
	}
	if environment != u.environment || record.dir != u.dir {
		u.finder, u.environment, u.dir = secretenv.NewFinder(names, record.dir, os.Environ()), environment, record.dir
	}
	if name := u.finder.Find(command); name != "" {
		return fmt.Errorf("uses the variable %s, which is no longer set: set it again, or add --env %[1]s= for an empty value", name)
	}
	return nil
}

// localRunFlag is the one flag of a taskRecord that --retry-failed adds by itself.
const localRunFlag = "--local"

// recordToRepeat returns how a run with ownFlags repeats the task of entry, given its stored record, which may be nil. The
// text of an error continues the name of the task.
func (p *runPlan) recordToRepeat(entry failedEntry, record *taskRecord, ownFlags []string) (*taskRecord, error) {
	const unknown = "has no record of how it ran, as happens with the log of another program, user or machine: "
	givenDir := ""
	if p.dir != "" {
		givenDir, _ = filepath.Abs(p.dir)
	}
	switch {
	case record == nil && (entry.host != joblogLocalHost || entry.hadInput):
		return nil, errors.New(unknown + resumeAdvice)
	case record == nil && givenDir == "":
		return nil, errors.New(unknown + `name its directory, as in "--workdir .", or ` + resumeAdvice)
	case record == nil:
		return &taskRecord{runDir: givenDir, dir: givenDir}, nil
	case record.obstacle != "":
		return nil, fmt.Errorf("ran with %s, which its command alone cannot repeat: %s", record.obstacle, resumeAdvice)
	}
	needed := slices.DeleteFunc(slices.Clone(record.flags), func(flag string) bool { return flag == localRunFlag })
	isMissing := func(flag string) bool { return !slices.Contains(ownFlags, flag) }
	if slices.ContainsFunc(needed, isMissing) {
		return nil, fmt.Errorf("ran with %s: give these flags again, or %s", strings.Join(needed, " "), resumeAdvice)
	}
	if p.options.job.Anywhere && record.dir != "" {
		return nil, fmt.Errorf("ran in %s: omit --anywhere", record.dir)
	}
	if p.options.seesNodeFiles() && slices.ContainsFunc(ownFlags, func(flag string) bool { return strings.HasPrefix(flag, "--on ") && !slices.Contains(needed, flag) }) {
		return nil, fmt.Errorf("did not run on the nodes that --on selects: %s", resumeAdvice)
	}
	return record, checkRecordedDir(record.dir, givenDir)
}

// checkRecordedDir returns an error if the directory of a task is gone, or if --workdir has named another, givenDir.
func checkRecordedDir(dir, givenDir string) error {
	if dir == "" {
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("ran in %s, which no longer exists: %s", dir, resumeAdvice)
	}
	if given, err := os.Stat(givenDir); err == nil && !os.SameFile(info, given) {
		return fmt.Errorf("ran in %s: omit --workdir, or %s", dir, resumeAdvice)
	}
	return nil
}

// seesNodeFiles reports whether a command works on the files of the node that runs it.
func (o *runOptions) seesNodeFiles() bool { return o.job.Anywhere || len(o.job.Files.NodeDirs()) > 0 }

// describeTasks returns what the records of all tasks of a run in dir have in common.
func (o *runOptions) describeTasks(dir string) taskRecord {
	var r taskRecord
	pipeFlag, hasBlocks := o.pipe.activeFlag()
	demands := &o.job.Demands
	switch {
	case o.job.Each:
		r.obstacle = "--each"
	case hasBlocks:
		r.obstacle = pipeFlag
	case o.usesSemaphore():
		r.obstacle = "--semaphore"
	case len(o.print.templates) > 0:
		r.obstacle = "--template"
	case o.seesNodeFiles() && len(demands.On) != 1:
		r.obstacle = "the files of whichever node took it"
	}
	if !o.job.Anywhere {
		r.runDir, _ = filepath.Abs(dir)
	}
	add := func(flag string, values ...string) {
		for _, value := range values {
			r.flags = append(r.flags, flag+" "+value)
		}
	}
	switch {
	case o.job.Anywhere:
		r.flags = append(r.flags, "--anywhere")
	case demands.Local || o.job.MaxLevel == jobflags.LevelHost:
		r.flags = append(r.flags, localRunFlag)
	case o.job.Files.CarriesFiles() && o.job.selectsNodes(o.isSet):
		r.flags = append(r.flags, "--carry")
	}
	add("--on", demands.On...)
	add("--require", demands.Require...)
	add("--avoid", demands.Avoid...)
	add("--need", demands.Needs...)
	add("--node-dir", o.job.Files.NodeDirs()...)
	if o.job.MaxLevel == jobflags.LevelRack || o.job.MaxLevel == jobflags.LevelZone {
		add("--max-level", o.job.MaxLevel)
	}
	if o.slotVariable != "" {
		add("--process-slot-var", o.slotVariable)
	}
	for _, kv := range o.job.Env {
		if name, _, hasValue := strings.Cut(kv, "="); hasValue {
			kv = name + "=…" // the value may be a secret
		}
		add("--env", kv)
	}
	return r
}

// recordFailure stores how the task of row ran, if its entry in the job log shows a failure.
func (x *execution) recordFailure(row parallel.Row, entry parallel.Entry) {
	if x.joblog == nil || !entry.Failed() || entry.Exit == exitSkipped || x.options.activeDialect().retriesTextOnly {
		return
	}
	record := x.joblog.tasks
	record.dir = record.runDir
	if x.inputs.dirOf != nil {
		record.dir = x.absoluteDirOf(row)
	}
	key := taskRecordKeyOf(entry)
	record.variables = saveVariableNames(key.day)
	saveRecord(key.day, record.line(key.hash))
}

// A retryFeed is the feed for --retry-failed. It yields the commands that a job log lists as failed, with their
// original numbers. The commands are not stored in memory.
type retryFeed struct {
	log    *os.File
	logEnd parallel.JoblogEnd
	seqs   []uint64
	failed map[uint64]failedEntry // the last entry of each failed task, by task number
}

// A failedEntry is an entry of a job log without its command.
type failedEntry struct {
	offset   int64
	key      taskRecordKey
	host     string
	hadInput bool // the task was sent data
}

// openRetryFeed reads the job log at path. retriesSkipped treats the tasks that were skipped as failed, as GNU parallel does.
func openRetryFeed(path string, retriesSkipped bool) (*retryFeed, error) {
	name := strings.TrimPrefix(path, "+")
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("--retry-failed: cannot read the job log: %w", err)
	}
	r := &retryFeed{log: f, failed: make(map[uint64]failedEntry)}
	if err = parallel.CheckJoblog(f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("--retry-failed: %s: %w", name, err)
	}
	var last parallel.Entry
	r.logEnd, err = parallel.ReadJoblog(f, func(e parallel.Entry, at int64) {
		delete(r.failed, e.Seq)
		if e.Failed() && (retriesSkipped || e.Exit != exitSkipped) {
			r.failed[e.Seq] = failedEntry{offset: at, key: taskRecordKeyOf(e), host: strings.Clone(e.Host), hadInput: e.Sent > 0}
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
	r.seqs = slices.Sorted(maps.Keys(r.failed))
	return r, nil
}

// Next implements parallel.Feed.
func (r *retryFeed) Next() (parallel.Row, error) {
	if len(r.seqs) == 0 {
		return parallel.Row{}, io.EOF
	}
	seq := r.seqs[0]
	r.seqs = r.seqs[1:]
	command, err := r.commandOf(seq)
	if err != nil {
		return parallel.Row{}, fmt.Errorf("--retry-failed: %w", err)
	}
	return parallel.Row{Seq: seq, Columns: []string{command}, Sources: 1}, nil
}

// commandOf reads the command of a failed task from the log.
func (r *retryFeed) commandOf(seq uint64) (string, error) {
	line, err := bufio.NewReader(io.NewSectionReader(r.log, r.failed[seq].offset, 1<<62)).ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("the job log has changed since filch began to read it: %w", err)
	}
	e, err := r.logEnd.Entry(line)
	return e.Command, err
}

// Close implements parallel.Feed.
func (r *retryFeed) Close() error { return r.log.Close() }

// hostFlags returns the flags that select the nodes of the failed tasks.
func (r *retryFeed) hostFlags() string {
	flags := make(map[string]bool)
	for _, entry := range r.failed {
		name := entry.host
		if _, suffix, isShared := strings.Cut(name, "("); isShared { // as in cam(x7Kq2m)
			name = strings.TrimSuffix(suffix, ")")
		}
		flags["--on "+name] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(flags)), " ")
}
