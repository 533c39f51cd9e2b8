// Package attendant speeds up filch exec --carry by handing the command to a filch process that is already running, the
// attendant. A build or a loop starts one filch exec for each of its files. Starting this program, with everything that
// a node needs, takes a quarter as long as running a compiler. Comparing each system file with a peer's cached version
// takes as long again. An attendant has already done both, and is notified of changes.
//
// This package's init function runs before nearly all others, because the package imports little more than syscall and
// os/signal (see package firstinit). It passes the arguments, environment and standard streams to an attendant: a background
// filch with the same user, program, directory, limits and everything else that a command inherits. It starts an
// attendant if there is none, and then waits for the exit code.
//
// An idle attendant adopts the environment of its next client, so a loop that sets a variable for each command needs only
// one. If it is running commands with another environment, the client tries the attendant with the next number.
//
// The process continues normally, without an attendant, if anything fails before the attendant has accepted the
// command. It also does so if standard input is a terminal, which only a foreground process can read, except under make
// or ninja, where commands do not read it.
//
// The attendant exits after PatienceSeconds without a command. It notices when a client is killed, and then stops the
// command. The protocol is:
//
//	client      the numbers of its descriptors above 2, the variables, an empty text and the arguments, each terminated by
//	            a NUL byte; with them come descriptors 0, 1, 2 and those others
//	attendant   the byte Accepts, then one byte with the exit code; or the byte IsBusy; otherwise the client runs the command
//
// Letting the node act as the attendant was rejected, because it may belong to another user and has another
// environment.
//
// This package exists for filch itself, and is not recommended for other programs.
package attendant

const (
	// Name is the only argument of an attendant. Its standard input is the socket on which it listens.
	Name = "filch-attendant"

	// PatienceSeconds is the idle timeout of an attendant, in seconds.
	PatienceSeconds = 5

	// Accepts is the byte with which an attendant confirms that it will run the command.
	Accepts = 'A'

	// IsBusy is the byte with which an attendant says that it is running commands with another environment.
	IsBusy = 'B'

	// MaxDescriptors limits how many descriptors beyond the standard streams a command inherits, so that they fit into one
	// packet.
	MaxDescriptors = 200

	// MaxRequest is the maximum length of a client's packet, in bytes. It fits into the default buffer of a socket.
	MaxRequest = 200 << 10
)

// NodeFlags are the flags of "filch exec" that make sense only in a cluster, and therefore imply --carry.
var NodeFlags = []string{"on", "avoid", "require", "prefer", "max-level", "as", "yield", "join", "join-file"}
