package wire

import (
	"fmt"

	"github.com/filchsched/filch/internal/base/pack"
)

// With these kinds of MachineQuery, a command competes for names while it runs (see folder/claims.go). Request is its
// claimant. Paths are absolute in machine mode, and otherwise relative to the carried directory.
const (
	// QueryReserve asks for the directory Path, which gets the permissions Knows[0].Is. The reply has Missing if the
	// directory is now reserved, or its mode in Entry if it is taken.
	QueryReserve = iota + 80
	// QueryExamine is like QueryReserve, but reserves nothing.
	QueryExamine
	// QueryRenew keeps the reservations of the directories in Reads, and ends the others. Knows has names as in
	// Claims.Expected. The reply has the first one that is outdated in Paths.
	QueryRenew
	// QueryHoldFile asks the home to take the lock Locks[0]. Knows[0].Is is view.Hold.Create. The reply has Hold.
	QueryHoldFile
	// QueryHoldName is like QueryHoldFile for a lock that is a name.
	QueryHoldName
	// QueryUpdateHolds has paths in Knows as in Claims.Holds. The reply has those in Paths that the home no longer holds.
	QueryUpdateHolds
	// QueryEndHolds ends all holds of the claimant. So does a QueryChanged that has a claimant.
	QueryEndHolds
)

// Claimant returns the name under which the attempts of a task compete for names and locks. job is the key under which the
// home serves the task's files.
func Claimant(job Key, task uint64) string { return fmt.Sprintf("%x/%d", job[:], task) }

// Claims are the premises of a command about the names for which it has competed with other processes.
type Claims struct {
	Claimant string // identifies the task to which reservations belong
	// Expected has the names on whose state the command has relied, each with one of the constants below, or else with
	// the modification time of a lock in nanoseconds since 1970 by the home's clock.
	Expected []PathValue
	// Holds has the locks that the home has taken for the command, each with its view.HoldState.
	Holds           []PathValue
	SawCurrentFiles bool // see view.Claims
}

// The states in Claims.Expected.
const (
	ExpectAbsent  = iota // the command has found the name missing; see view.Claims.Missed
	ExpectPresent        // the command may have waited for the name to go away
	ExpectTaken          // like ExpectPresent for a directory that was taken after the command began
)

// maxClaimantLen limits Claims.Claimant, in bytes.
const maxClaimantLen = 128

func (claims *Claims) code(c *pack.Coder) {
	extra := c.Open(4)
	c.Text(&claims.Claimant, maxClaimantLen)
	pack.List(c, &claims.Expected, maxListLen, 3, codePathValue)
	pack.List(c, &claims.Holds, maxListLen, 3, codePathValue)
	c.Bool(&claims.SawCurrentFiles)
	c.Close(extra)
}
