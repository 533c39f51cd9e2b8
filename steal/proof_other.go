//go:build !linux

package steal

import "os"

// On systems other than Linux, the secret files (Proof) of killed processes are not removed.
func bootID() string                { return "" }
func lockProof(*os.File)            {}
func removeOrphanedProofs(_ string) {}
