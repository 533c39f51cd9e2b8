//go:build system

package machine

import (
	"runtime"
	"testing"
)

func TestReadThisMachine(t *testing.T) {
	top, err := Read()
	if top == nil {
		t.Fatal("Read returned nothing")
	}
	if err != nil {
		t.Logf("read only in part: %v", err)
	}
	checkInvariants(t, top)
	if len(top.CPUs) != runtime.NumCPU() {
		t.Errorf("%d usable CPUs, the runtime counts %d", len(top.CPUs), runtime.NumCPU())
	}
}
