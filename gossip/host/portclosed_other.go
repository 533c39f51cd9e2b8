//go:build !linux

package host

import "context"

// isPortClosed is false: a machine cannot be told from a firewall here.
func isPortClosed(context.Context, string) bool { return false }
