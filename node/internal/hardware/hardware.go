// Package hardware finds out the facts about its machine that a node announces to other members.
package hardware

import (
	"crypto/sha256"
	"math"
	"os"
	"runtime"
	"strings"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/topology"
)

// HostID returns an ID by which other nodes detect that they run on the same machine. Other software may use the
// machine ID as a secret, so only hashes with a prefix specific to filch leave the machine.
func HostID() core.HostID {
	machine, boot := machineAndBootIDs()
	return core.HostID{Machine: hashHostID("machine", machine), Boot: hashHostID("boot", boot)}
}

func hashHostID(label, value string) (h [core.HostIDLen]byte) {
	if value == "" {
		return h
	}
	sum := sha256.Sum256([]byte("filch 1 host " + label + ":" + value))
	copy(h[:], sum[:])
	return h
}

// machineAndBootIDs returns Linux's machine ID and boot ID. They are empty if unavailable and on other systems; distance
// levels are then derived from labels and round-trip times. The boot ID comes from the kernel, so a container sees the
// ID of its host.
func machineAndBootIDs() (machine, boot string) {
	if runtime.GOOS != "linux" && runtime.GOOS != "android" {
		return "", ""
	}
	for _, path := range []string{"/etc/machine-id", "/var/lib/dbus/machine-id"} {
		if machine = readIDFile(path); machine != "" {
			break
		}
	}
	return machine, readIDFile("/proc/sys/kernel/random/boot_id")
}

func readIDFile(path string) string {
	text, err := os.ReadFile(path)
	// systemd writes "uninitialized" into images that have not booted yet.
	if line := strings.TrimSpace(string(text)); err == nil && line != "uninitialized" {
		return line
	}
	return ""
}

// CPUQuota returns the CPU time that this process may use, in thousandths of a CPU, or 0 if it is not limited. The
// benchmark of CoreSpeed ends too soon to notice such a limit.
func CPUQuota(t *topology.Topology) int {
	return int(min(math.Round(1000*t.Quota), core.MaxCPUQuota))
}
