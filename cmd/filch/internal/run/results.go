package run

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A results is where the output of tasks is saved, as --results asks. It is safe for concurrent use after begin.
type resultStore struct {
	*parallel.Results

	tableFile  *os.File // nil: there is none, or it is standard output
	tagsOutput bool     // the output in a table has tags
}

// maxTableOutput is how much output of a task a record of a table has: it is made in memory.
const maxTableOutput = 1 << 30

// openTable makes the table, whose header depends on the first row. The caller prints the header. A nil *results has none.
func (r *resultStore) openTable(row parallel.Row) (header string, err error) {
	if r == nil || r.Table == "" {
		return "", nil
	}
	header, _ = r.Record(parallel.Entry{}, row, "", "")
	if r.File == "-" {
		return header, nil
	}
	if r.tableFile, err = os.Create(r.File); err != nil {
		return "", fmt.Errorf("--results: %w", err)
	}
	return header, nil
}

// outputWriter returns what takes the place of standard output: the table, which is a file after begin, has the same order. A nil *results changes nothing.
func (r *resultStore) outputWriter(stdout io.Writer) io.Writer {
	if r == nil || r.Table == "" || r.File == "-" {
		return stdout
	}
	return r
}

// Write implements io.Writer: it writes to the table.
func (r *resultStore) Write(p []byte) (int, error) {
	n, err := r.tableFile.Write(p)
	if err != nil {
		err = &parallel.WriteError{Stream: "the table of --results", Err: err}
	}
	return n, err
}

// save writes what a task has printed, or returns the record of it that is to be printed. It does not close the streams.
func (r *resultStore) save(row parallel.Row, e parallel.Entry, tag string, stdout, stderr parallel.Stream) (record string, err error) {
	if r.Table == "" {
		err = r.writeFiles(row, stdout, stderr)
	} else {
		record, err = r.formatRecord(row, e, tag, stdout, stderr)
	}
	if err != nil {
		err = fmt.Errorf("cannot save the output of task %d: %w", row.Seq, err)
	}
	return record, err
}

// isSaved reports whether the output of a row is there, in whole: its number was written last.
func (r *resultStore) isSaved(row parallel.Row) bool {
	_, _, seq, err := r.Files(row)
	if err != nil || r.Table != "" {
		return false
	}
	info, err := os.Stat(seq)
	return err == nil && info.Size() > 0
}

// stdoutPath is the file that has what the command of a row has printed.
func (r *resultStore) stdoutPath(row parallel.Row) string {
	name, _, _, _ := r.Files(row) // save has told of an error
	return name
}

func (r *resultStore) formatRecord(row parallel.Row, e parallel.Entry, tag string, stdout, stderr parallel.Stream) (string, error) {
	if stdout.Len()+stderr.Len() > maxTableOutput {
		return "", fmt.Errorf("the output exceeds %d bytes, which is too large for a table: give --results a directory instead", maxTableOutput)
	}
	var texts [2]strings.Builder
	for i, s := range []parallel.Stream{stdout, stderr} {
		w := io.Writer(&texts[i])
		if r.tagsOutput {
			w = parallel.Tagged(w, tag)
		}
		if _, err := s.WriteTo(w); err != nil {
			return "", err
		}
	}
	_, record := r.Record(e, row, texts[0].String(), texts[1].String())
	return record, nil
}

// close closes the table. A nil *results has none.
func (r *resultStore) close() error {
	if r == nil || r.tableFile == nil {
		return nil
	}
	return r.tableFile.Close()
}

// writeFiles writes the files of a task.
func (r *resultStore) writeFiles(row parallel.Row, stdout, stderr parallel.Stream) error {
	out, errs, seq, err := r.Files(row)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(out), 0o777)
	}
	if err == nil {
		err = claimResultFiles(out, errs, seq)
	}
	if err == nil {
		err = saveStream(out, stdout)
	}
	if err == nil {
		err = saveStream(errs, stderr)
	}
	if err == nil { // last: where there is a number, the rest is whole
		err = os.WriteFile(seq, strconv.AppendUint(nil, row.Seq, 10), 0o666)
	}
	return err
}

// claimResultFiles makes the file seq of a new place empty. It marks the files beside it as results, which later ones
// replace; other files are the user's, and an error.
func claimResultFiles(stdout, stderr, seq string) error {
	foreign := func(name string) error {
		return fmt.Errorf("%s was not written by --results and would be overwritten: give another directory, or remove the file first", name)
	}
	text, err := os.ReadFile(seq)
	if err == nil {
		if len(text) > maxSeqFileSize || strings.Trim(string(text), "0123456789\n") != "" {
			return foreign(seq)
		}
		return nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range []string{stdout, stderr} {
		if info, err := os.Stat(name); err == nil && info.Size() > 0 {
			return foreign(name)
		}
	}
	return os.WriteFile(seq, nil, 0o666)
}

// maxSeqFileSize is the longest number of a task, with a newline.
const maxSeqFileSize = len("18446744073709551615\n")

func saveStream(path string, s parallel.Stream) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	_, err = s.WriteTo(w)
	if err == nil {
		err = w.Flush()
	}
	return errors.Join(err, f.Close())
}
