//go:build !cgo

//lint:file-ignore U1000 space_linux_amd64.s uses all of this

package firstinit

// minAddressSpace is the address space, in bytes, under which the Go runtime does not start, or soon ends with a trace. It
// reserves most of that for tables, whatever a program does.
const minAddressSpace = 775000 << 10

// With a limit from gapStart to gapEnd the runtime does not start, either: a second table, without which it runs below the
// gap, leaves no room for the heap. Both follow from the sizes of its tables and of the program.
const (
	gapStart = 1185000 << 10
	gapEnd   = 1300000 << 10
)

// lowLimitMessage is read by checkSpace. It advises more than gapEnd: the heap begins at a random place, and some starts in a hundred reserve a
// second 64 MiB for it at once. Limits that fail only then are not refused.
var lowLimitMessage = "filch: ulimit -v is too low: filch needs 1400000 kilobytes of address space: " +
	"raise the limit, or limit the memory of commands with --mem\n"

// checkSpace ends this process with a message if its limit on address space is below minAddressSpace or in the gap. No Go code runs so
// early: the runtime calls the function in _cgo_init before it reserves memory, and leaves thread-local storage to it.
// A build with cgo has another function there, from runtime/cgo, and no check.
func checkSpace()
