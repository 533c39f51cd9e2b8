//go:build !linux

package steal

import "os"

// On systems other than Linux, the proofs of killed processes are not removed.
func bootID() string                { return "" }
func lockProof(*os.File)            {}
func removeOrphanedProofs(_ string) {}
