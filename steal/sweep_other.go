//go:build !linux

package steal

import "os"

// On systems other than Linux, the proofs of killed processes are not removed.
func boot() string         { return "" }
func lockProof(*os.File)   {}
func sweepProofs(_ string) {}
