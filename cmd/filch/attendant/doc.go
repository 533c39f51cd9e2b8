// Package attendant has a filch that is there already run the command of filch exec --carry. A build or a loop starts one for each of its files. The start of
// this program, with all that a node needs, takes a quarter of the time of a compiler, and to compare with each file of the system what a peer knows of it takes as
// long again. An attendant has done that, and hears of changes.
//
// Its init function comes before nearly all others, as it imports nothing but syscall and os/signal (see package firstinit). It hands its arguments and standard streams to an
// attendant: a filch in the background with the same user, program, directory, environment, limits and all else that a command inherits. It starts one if there is
// none. Then it waits for the exit code. If standard input is a terminal, which only a process in the foreground can read (but not under make or ninja, whose
// commands do not), and if anything fails before the attendant has accepted the command, this process goes on as if there were no such package.
//
// The attendant ends when it has had no command for PatienceSeconds. It finds out when a client is killed, and ends the command.
//
//	client      arguments, each with a NUL byte behind it, and descriptors 0, 1 and 2
//	attendant   Accepts; then one byte, the exit code. Without the first one the client runs the command itself
//
// Rejected: to have the node do it. It may belong to another user, and has another environment.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package attendant

const (
	// Name is the only argument of an attendant. Its standard input is the socket on which it listens.
	Name = "filch-attendant"

	// PatienceSeconds is how long an attendant waits for the next command.
	PatienceSeconds = 5

	// Accepts is the first byte of an answer.
	Accepts = 'A'

	// MaxArguments is how long the arguments of a command may be, bytes: less than the system takes in one packet.
	MaxArguments = 128 << 10
)
