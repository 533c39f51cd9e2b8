//go:build !linux

package bypass

// tuneSender leaves the system's settings as they are.
func tuneSender(TCP, bool) {}

// isStalled returns false, and leaves it to the system to give up a connection.
func isStalled(TCP) bool { return false }
