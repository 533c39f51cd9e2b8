package run

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// partitionOptions are the flags of run that divide lines by a key: a column, by its number or name, and perhaps an expression in Perl that changes it.
type partitionOptions struct {
	groupBy, bin, shard string
}

func (o *partitionOptions) register(f *pflag.FlagSet) {
	f.StringVar(&o.groupBy, "group-by", "",
		"with --pipe, keep consecutive lines that have the same `KEY` in one block; KEY is a column, a Perl "+
			"expression, or both; for example, '2 s/ .*//' compares the first word of column 2")
	f.StringVar(&o.bin, "bin", "",
		"with --pipe, use the number in the column `KEY` of each line, modulo the value of --jobs, to choose "+
			"which command receives the line")
	f.StringVar(&o.shard, "shard", "",
		"with --pipe, send all lines that have the same value in the column `KEY` to the same command")
}

// partitionMode returns the flag that is given, and its key.
func (o *partitionOptions) partitionMode() (how, key string) {
	switch {
	case o.groupBy != "":
		return "group", o.groupBy
	case o.bin != "":
		return "bin", o.bin
	case o.shard != "":
		return "shard", o.shard
	}
	return "", ""
}

// groupByScript reads lines and writes them with their divisions.
//
//go:embed groupby.pl
var groupByScript string

// partitionCommand is a command that reads a stream and divides it by key. It writes to files of these names, or puts the only word behind the last line of a key.
func (o *runOptions) partitionCommand(in io.Reader, names ...string) (*exec.Cmd, error) {
	program, err := exec.LookPath("perl")
	if err != nil {
		return nil, errors.New("--group-by, --bin and --shard require Perl, which is not installed: install perl, or sort the input and use --recstart")
	}
	how, key := o.pipe.partitionMode()
	between := o.input.colsep
	switch {
	case between == "" && o.input.csv:
		between = ","
	case between == "" && how == "group":
		between = `\t`
	case between == "" && o.activeDialect().gnuQuirks:
		between = ","
	case between == "":
		between = `[,\t]`
	}
	headed, repeats := "", ""
	if o.isSet("header") && o.input.header != "0" {
		headed = "1"
	}
	if !o.activeDialect().gnuQuirks {
		repeats = "1"
	}
	c := exec.Command(program, append([]string{"-e", groupByScript, "--", how, key, between, headed, repeats}, names...)...)
	c.Env = append(os.Environ(), "PERL_HASH_SEED=0") // the same lines are divided in the same way each time
	c.Stderr = os.Stderr
	to, err := c.StdinPipe()
	if err != nil {
		return nil, err
	}
	go func() { // not exec's: that one keeps a command that has failed until the input ends
		_, _ = io.Copy(to, in) // Perl has said what is wrong
		to.Close()
	}()
	return c, nil
}

// groupSeparator ends a group of lines in the stream that --pipe cuts. No text has it.
const groupSeparator = "\n\x1bfilch: the next group\x1b\n"

// openGroups returns blocks of whole groups.
func (o *runOptions) openGroups(b parallel.Blocks, in io.Reader) (*parallel.Pipe, error) {
	c, err := o.partitionCommand(in, groupSeparator)
	if err != nil {
		return nil, err
	}
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("--group-by: %w", err)
	}
	b.Marks, b.Remove, b.Text = parallel.Marks{End: groupSeparator}, true, false
	return parallel.OpenPipe(&commandReader{out, c}, b)
}

// An commandReader a command ends with an error if the command failed.
type commandReader struct {
	io.Reader
	command *exec.Cmd
}

func (r *commandReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err == io.EOF && n == 0 {
		if failed := r.command.Wait(); failed != nil && r.command.ProcessState != nil && !r.command.ProcessState.Success() {
			err = errors.New("--group-by: the Perl expression failed: see the error above")
		}
	}
	return n, err
}

// openBins reads a stream to its end, and returns a row for each command that runs at a time, with its lines.
func (o *runOptions) openBins(in io.Reader, jobs int) (parallel.Feed, error) {
	dir, err := os.MkdirTemp("", "filch-bins-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // the files stay as long as they are open
	names := make([]string, jobs)
	for i := range names {
		names[i] = filepath.Join(dir, strconv.Itoa(i))
	}
	c, err := o.partitionCommand(in, names...)
	if err == nil {
		err = c.Run()
	}
	if err != nil {
		return nil, fmt.Errorf("--bin, --shard: %w", err)
	}
	return parallel.WholeFiles(names)
}
