//go:build !linux

package tunnels

import "os/exec"

// startHelper starts c. exited is closed when c has ended.
func startHelper(c *exec.Cmd) (exited <-chan struct{}, _ error) {
	if err := c.Start(); err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = c.Wait() // the caller reads the exit code from c
	}()
	return done, nil
}
