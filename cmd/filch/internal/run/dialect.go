package run

import (
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A dialect is what the command line means where GNU parallel and "filch run" differ. The binary has the rules of GNU parallel exactly
// when it is called as parallel or sem. Called as filch, it has those that lose no data and start nothing by mistake; docs/parallel.md gives the reasons.
type dialect struct {
	programName string // in messages

	normalizesInput         bool // inputs lose CR before a newline, byte-order marks, UTF-16, and quotes around columns
	defaultMaxChars         int  // the length of a command line that has as many inputs as fit; 0: parallel.DefaultChars
	splitsValues            bool // a value after ::: that has a delimiter in it is several ones
	emptySourceReadsStdin   bool // ::: with nothing after it, and no other source, reads standard input
	resumeByNumber          bool // --resume skips a task whatever its command is
	logsInOrder             bool // with --keep-order the job log has the order of the inputs, not that of the ends
	exactResultPaths        bool // --results names directories after values even if these are empty or too long
	makesWorkdir            bool // --workdir is made if need be
	setsParallelEnv         bool // commands find PARALLEL_SEQ, PARALLEL_JOBSLOT and PARALLEL_PID
	ungroupOverridesOrder   bool // -u with -k is -u
	wrapsColumnIndex        bool // {-3} of two columns is the last one; else there is none
	tagsAfterCR             bool // a tag stands after each CR, too
	noHints                 bool // no hints about a command line that may surprise
	firstInterruptKills     bool // the first interrupt ends the commands that run, and the exit code is 255
	timeoutExitCode         int  // with --halt, the exit code of a command whose time was up
	haltDoneExitCode        int  // with --halt WHEN,done=N, the exit code when none of several commands has failed
	progressWithoutTerminal bool // --bar, --eta and --progress write also where standard error is no terminal
	pipeHasEmptyInput       bool // a block of --pipe has one input, which is empty: {} is ''
	gnuQuirks               bool // numbers of inputs below 0 are 1, packing may leave inputs out, and die in an expression ends the run with its exit code
}

var (
	filchDialect = &dialect{programName: "filch", normalizesInput: true, timeoutExitCode: cli.ExitTimedOut}
	gnuDialect   = &dialect{
		programName: "parallel", defaultMaxChars: 63664, splitsValues: true, emptySourceReadsStdin: true, resumeByNumber: true, logsInOrder: true, exactResultPaths: true, makesWorkdir: true, setsParallelEnv: true, wrapsColumnIndex: true, ungroupOverridesOrder: true,
		tagsAfterCR: true, noHints: true, firstInterruptKills: true, timeoutExitCode: parallel.ExitError, haltDoneExitCode: parallel.MaxFailures + 1, progressWithoutTerminal: true, pipeHasEmptyInput: true, gnuQuirks: true,
	}
)
