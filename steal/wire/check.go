package wire

import "errors"

var errMalformed = &decodeError{errors.New("malformed record")}

// Garbage is the error for data that no correct peer of this protocol version would send. The driver closes the stream
// and counts the error.
type Garbage string

func (g Garbage) Error() string { return "wire: " + string(g) }

// IsGarbage reports whether an error is the peer's fault: its record is malformed, too long, or out of place.
func IsGarbage(err error) bool {
	var g Garbage
	var bad *decodeError
	var long *TooLong
	return errors.As(err, &g) || errors.As(err, &bad) || errors.As(err, &long)
}

// A decodeError is the error for a record that cannot be decoded.
type decodeError struct{ err error }

func (b *decodeError) Error() string { return "wire: " + b.err.Error() }
func (b *decodeError) Unwrap() error { return b.err }

// Limits of records, for readers and writers.
const (
	// MaxControl is the longest record of a control stream. A heartbeat waits behind at
	// most one of them.
	MaxControl = 64 << 10
	// MaxData is the longest record of a data stream.
	MaxData = 1 << 20
	// MaxChunk is the most bytes of an output in one record. It is well below MaxData so that small records on the
	// stream do not wait long.
	MaxChunk = 256 << 10

	maxNestingDepth   = 16
	maxNameLen        = 256  // the most bytes in the name of a peer, label, kind or function
	maxReasonLen      = 1024 // the most bytes in a reason; the writer truncates longer text
	maxPathLen        = 4096
	maxClaimsPerFrame = 4096 // the most pieces that one frame lists; core sends at most 500
	maxPartsPerGrant  = 1024 // the most pieces in a grant; core sends at most 256
	// maxReportEntries is the most outcomes in a report, and the most pieces ended without one; core sends at most 256.
	maxReportEntries    = 1024
	maxLanes            = 4096
	maxValuesPerOutcome = 4096 // the most result values in an outcome; core sends at most 64
	maxLabels           = 256
	maxPeersPerList     = 1024 // the most peers in one list, such as the nodes that a job names
	maxFunctionHashes   = 8192 // the most function hashes in an offer
	maxBodies           = 8192
	peerBackRefWindow   = 16   // how many recent peer IDs a writer searches for one that it can refer to by index
	maxInternedNames    = 4096 // the most names that a reader keeps interned
)
