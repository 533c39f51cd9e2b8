package recorder

import (
	"slices"
	"time"
)

// This file lets a node report its own crashes. Other nodes cannot do that reliably: they do not miss a node that is back
// within seconds, and a new start number alone does not tell them whether the node had shut down.

// maxCrashes is how many of the latest crashes are remembered.
const maxCrashes = 32

// A processRecord is the stored record of the node's processes. Run stores it with IsRunning set, and Close clears that.
type processRecord struct {
	IsRunning bool        `json:"running"`
	Crashes   []time.Time `json:"crashes,omitempty"` // when the node started after each crash, oldest first
}

// noteStart records the start of a process. The previous process has crashed if it is still recorded as running.
func (p *processRecord) noteStart(now time.Time) {
	if p.IsRunning {
		p.Crashes = append(p.Crashes, now)
	}
	p.Crashes = slices.DeleteFunc(p.Crashes, func(at time.Time) bool { return now.Sub(at) >= failureTTL })
	p.IsRunning, p.Crashes = true, p.Crashes[max(0, len(p.Crashes)-maxCrashes):]
}

// Crashes returns the times at which the node has lately started after a crash, a kill or a power cut. The caller must not
// modify the result.
func (r *Recorder) Crashes() []time.Time { return r.process.Crashes }
