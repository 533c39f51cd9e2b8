package run

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/command/secretenv"
)

// GNU parallel's job log has only the text of a command. This file stores what else --retry-failed must know about a failed task.
//
// The records are in the user's cache directory, in one file for each day on which failed tasks have started. They are found
// by a hash of the task's line in the log, so the log may be copied or renamed, and no further file appears beside it. A lost
// record only makes --retry-failed refuse, so errors in writing one are ignored.

// A taskRecord describes how a failed task ran.
type taskRecord struct {
	obstacle string   // the flag because of which the command alone cannot repeat the task, or ""
	runDir   string   // the absolute directory of the run; "" with --anywhere
	dir      string   // the absolute directory of the task; "" with --anywhere
	flags    []string // the flags that have chosen the task's machine or variables, such as "--on n2"
	// variables is the hash of the run's environmentRecord, which is stored on the same day.
	variables string
}

// An environmentRecord has the names of a run's variables. It has no values, because they may be secrets.
type environmentRecord struct{ names []string }

// These words begin the lines of the two kinds of record. The second field is the record's hash.
const (
	taskKind        = "task"
	environmentKind = "environment"
)

// taskRecordLifetime is how long the records of a day are kept.
const taskRecordLifetime = 90 * 24 * time.Hour

// A taskRecordKey identifies the record of an entry in a job log, or an environmentRecord.
type taskRecordKey struct{ day, hash string }

func taskRecordKeyOf(e parallel.Entry) taskRecordKey {
	sum := sha256.Sum256(bytes.TrimRight(e.AppendTo(nil), " \t\n")) // editors remove trailing blanks
	return taskRecordKey{e.Start.UTC().Format(time.DateOnly), hex.EncodeToString(sum[:16])}
}

// line returns the stored form of r.
func (r *taskRecord) line(hash string) string {
	return joinRecord(append([]string{taskKind, hash, r.obstacle, r.runDir, r.dir, r.variables}, r.flags...))
}

// line returns the stored form of r.
func (r *environmentRecord) line(hash string) string {
	return joinRecord(append([]string{environmentKind, hash}, r.names...))
}

// endOfRecord is the last field of a line, which tells it from a line that a full disk has cut off.
const endOfRecord = "."

// joinRecord returns a line of quoted fields.
func joinRecord(fields []string) string {
	var line []byte
	for _, field := range fields {
		line = append(strconv.AppendQuote(line, field), '\t')
	}
	return string(line) + endOfRecord + "\n"
}

// parseRecord is the inverse of the methods named line. record is a *taskRecord or an *environmentRecord, or nil for a damaged line.
func parseRecord(line string) (hash string, record any) {
	line, isComplete := strings.CutSuffix(strings.TrimSuffix(line, "\n"), "\t"+endOfRecord)
	fields := strings.Split(line, "\t")
	for i, field := range fields {
		var err error
		if fields[i], err = strconv.Unquote(field); err != nil || !isComplete {
			return "", nil
		}
	}
	switch {
	case fields[0] == taskKind && len(fields) >= 6:
		return fields[1], &taskRecord{obstacle: fields[2], runDir: fields[3], dir: fields[4], variables: fields[5], flags: fields[6:]}
	case fields[0] == environmentKind && len(fields) >= 2:
		return fields[1], &environmentRecord{names: fields[2:]}
	}
	return "", nil
}

func taskRecordsDir() (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "filch", "failed-tasks"), err
}

// saveRecord appends the line of a record to the file of a day. It may be called concurrently, also by several processes.
func saveRecord(day, line string) {
	dir, err := taskRecordsDir()
	if err != nil || os.MkdirAll(dir, 0o700) != nil {
		return
	}
	expiryOnce.Do(func() { removeExpiredTaskRecords(dir) })
	if f, err := os.OpenFile(filepath.Join(dir, day), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		_, _ = f.WriteString(line)
		f.Close()
	}
}

// savedVariables has the days for which this process has saved the names of its variables.
var savedVariables sync.Map

// saveVariableNames stores this process's environmentRecord once for each day, and returns taskRecord.variables.
func saveVariableNames(day string) (hash string) {
	save, _ := savedVariables.LoadOrStore(day, sync.OnceValue(func() string {
		record := environmentRecord{names: secretenv.Names(os.Environ())}
		sum := sha256.Sum256([]byte(strings.Join(record.names, "=")))
		hash := hex.EncodeToString(sum[:16])
		saveRecord(day, record.line(hash))
		return hash
	}))
	return save.(func() string)()
}

var expiryOnce sync.Once

func removeExpiredTaskRecords(dir string) {
	days, _ := os.ReadDir(dir)
	for _, day := range days {
		if info, err := day.Info(); err == nil && time.Since(info.ModTime()) > taskRecordLifetime {
			_ = os.Remove(filepath.Join(dir, day.Name()))
		}
	}
}

// loadTaskRecords returns the records with the given keys. A key has none if its record is lost, or if the lines of two
// different tasks happen to be equal. It also returns all environments of the same days.
func loadTaskRecords(keys []taskRecordKey) (tasks map[taskRecordKey]*taskRecord, environments map[taskRecordKey]*environmentRecord) {
	isWanted, days := make(map[taskRecordKey]bool), make(map[string]bool)
	for _, key := range keys {
		isWanted[key], days[key.day] = true, true
	}
	tasks, environments = make(map[taskRecordKey]*taskRecord), make(map[taskRecordKey]*environmentRecord)
	dir, err := taskRecordsDir()
	if err != nil {
		return tasks, environments
	}
	for day := range days {
		f, err := os.Open(filepath.Join(dir, day))
		if err != nil {
			continue
		}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			hash, record := parseRecord(lines.Text())
			key := taskRecordKey{day, hash}
			switch record := record.(type) {
			case *environmentRecord:
				environments[key] = record
			case *taskRecord:
				if earlier := tasks[key]; earlier != nil && earlier.line(hash) != record.line(hash) {
					tasks[key], isWanted[key] = nil, false
				} else if isWanted[key] {
					tasks[key] = record
				}
			}
		}
		f.Close()
	}
	return tasks, environments
}
