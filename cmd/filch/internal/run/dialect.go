package run

import (
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A dialect selects the behaviour in the cases where GNU parallel and "filch run" differ. The binary follows GNU
// parallel's rules when it is called as parallel or sem. When it is called as filch, it follows rules that lose no data
// and start no command by mistake. docs/reference/parallel.md lists the differences.
type dialect struct {
	programName string // the prefix of messages

	// normalizesInputEncoding decodes UTF-16 input, and removes byte-order marks, carriage returns before newlines, and quotes
	// around columns.
	normalizesInputEncoding bool
	// defaultMaxChars limits the length of a command line with several inputs if --max-chars is not given. 0 means
	// parallel.DefaultChars.
	defaultMaxChars         int
	runsEmptyRows           bool // an empty row of a table gets a command, and -r removes blank lines before they are numbered
	splitsArgsAtDelimiter   bool // a value after ::: is split at the input delimiter
	emptySourceReadsStdin   bool // a lone ::: without values reads standard input
	resumeByNumber          bool // --resume matches tasks by number and ignores their commands
	joblogKeepsOrder        bool // with --keep-order, the job log is in input order too
	verbatimResultDirNames  bool // --results names directories after values, even empty or overlong ones
	makesWorkdir            bool // a missing --workdir is created
	setsParallelEnv         bool // commands always get PARALLEL_SEQ, PARALLEL_JOBSLOT and PARALLEL_PID
	ungroupOverridesOrder   bool // -u together with -k means -u, and is not an error
	wrapsColumnIndex        bool // column numbers wrap around, so {-3} of two columns is the last column
	tagsAfterCR             bool // the tag is also printed after each carriage return
	noHints                 bool // suppresses hints about surprising command lines
	firstInterruptKills     bool // the first interrupt terminates running commands, with exit code 255
	timeoutExitCode         int  // with --halt, the exit code of a command that timed out
	haltDoneExitCode        int  // with --halt WHEN,done=N, the exit code if none of several commands failed
	progressWithoutTerminal bool // --bar, --eta and --progress write even without a terminal
	blocksGetEmptyInput     bool // each block of --pipe has one empty input, so {} expands to ''
	// gnuQuirks enables GNU parallel's remaining peculiarities. For example, a negative number of inputs means 1,
	// packing may drop inputs, and die in a Perl expression ends the run with Perl's exit code.
	gnuQuirks bool
}

var (
	filchDialect = &dialect{programName: "filch", normalizesInputEncoding: true, timeoutExitCode: cli.ExitTimedOut}
	gnuDialect   = &dialect{
		programName: "parallel", defaultMaxChars: 63664, runsEmptyRows: true, splitsArgsAtDelimiter: true, emptySourceReadsStdin: true, resumeByNumber: true, joblogKeepsOrder: true, verbatimResultDirNames: true, makesWorkdir: true, setsParallelEnv: true, wrapsColumnIndex: true, ungroupOverridesOrder: true,
		tagsAfterCR: true, noHints: true, firstInterruptKills: true, timeoutExitCode: parallel.ExitError, haltDoneExitCode: parallel.MaxFailures + 1, progressWithoutTerminal: true, blocksGetEmptyInput: true, gnuQuirks: true,
	}
)
