//go:build !linux

package steady

// startReaper does nothing, because the reaper needs Linux's /proc to find the processes of the tests.
func startReaper(string) error { return nil }
