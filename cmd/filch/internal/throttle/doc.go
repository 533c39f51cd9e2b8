// Package throttle limits commands while this machine is busy. A [Throttle] delays their start for --load, --memfree,
// --noswap and --limit, and a [Suspender] suspends running commands for --memsuspend.
//
// This package is internal to the filch command and is not stable API.
package throttle
