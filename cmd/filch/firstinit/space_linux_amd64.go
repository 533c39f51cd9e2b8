//go:build !cgo

//lint:file-ignore U1000 space_linux_amd64.s uses all of this

package firstinit

// minAddressSpace is the limit on address space, in bytes, below which the Go runtime does not start or soon crashes.
// The runtime reserves most of that for its tables, whatever the program does.
const minAddressSpace = 775000 << 10

// The runtime does not start with a limit between gapStart and gapEnd either. In that range it reserves a second table,
// which it does without below the gap, and that leaves no room for the heap. Both values follow from the sizes of the
// tables and of the program.
const (
	gapStart = 1185000 << 10
	gapEnd   = 1300000 << 10
)

// lowLimitMessage is the message that checkSpace prints. It advises more than gapEnd, because the heap begins at a
// random address, and a few starts in a hundred reserve a second 64 MiB for it at once. Limits that fail only in that
// case are not refused.
var lowLimitMessage = "filch: ulimit -v is too low: filch needs 1400000 kilobytes of address space: " +
	"raise the limit, or limit the memory of commands with --mem\n"

// checkSpace prints a message and exits if the limit on address space is below minAddressSpace or in the gap. It is
// written in assembly, because no Go code can run so early: the runtime calls the function in _cgo_init before it
// reserves memory, and expects it to set up thread-local storage. In a build with cgo, runtime/cgo supplies that
// function, and there is no check.
func checkSpace()
