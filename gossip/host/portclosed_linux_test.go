//go:build system

package host

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/steady"
)

// TestAFirewallIsNoMachine: what it refuses in the machine's place does not say that the peer has ended.
func TestAFirewallIsNoMachine(t *testing.T) {
	missing := make(chan string)
	go func() {
		defer close(missing)
		runtime.LockOSThread() // never unlocked: the thread has a network of its own, and ends with this goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			missing <- fmt.Sprint("a network of its own: ", err)
			return
		}
		for _, c := range [][]string{{"ip", "link", "set", "lo", "up"}, {"iptables", "-A", "OUTPUT", "-p", "tcp", "--dport", "7448", "-j", "REJECT"}} {
			if out, err := exec.Command(c[0], c[1:]...).CombinedOutput(); err != nil {
				missing <- fmt.Sprintf("%q: %v: %s", c, err, out)
				return
			}
		}
		if !isPortClosed(t.Context(), "127.0.0.1:7447") {
			t.Error("a machine where nothing listens is not told from a silent one")
		}
		if isPortClosed(t.Context(), "127.0.0.1:7448") {
			t.Error("a firewall counts as the machine")
		}
	}()
	if why := <-missing; why != "" {
		steady.Needs(t, steady.Facility("a network namespace with a firewall", errors.New(why)))
	}
}
