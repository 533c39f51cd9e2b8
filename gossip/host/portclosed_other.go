//go:build !linux

package host

import "context"

// isPortClosed always returns false, because only on Linux can a machine's refusal be told from a firewall's.
func isPortClosed(context.Context, string) bool { return false }
