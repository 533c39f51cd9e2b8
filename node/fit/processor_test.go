package fit

import (
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/native"
	"github.com/filchsched/filch/steal/core"
)

func TestNativeFlagsSelectNodesWithTheSameProcessor(t *testing.T) {
	member := func(id, features string) control.Member {
		return control.Member{ID: id, Name: id, Self: id == "home", State: control.StateAlive, Cores: 1, Kinds: []string{kindExec}, CPUFeatures: features}
	}
	members := []control.Member{member("home", native.Features()), member("twin", native.Features()), member("other", "0"), member("old", "")}
	members[3].Features = []string{}
	for _, c := range []struct {
		home, line string
		able       int
	}{{"home", "cc -march=native a.c", 2}, {"home", "RUSTFLAGS=-Ctarget-cpu=native cargo build", 2}, {"home", "cc -march=znver3 a.c", 4}, {"old", "cc -march=native a.c", 4}} {
		v := Check(&core.Terms{Where: core.Where{Require: SameProcessor(members, c.home, c.line)}}, members)
		if v.Able != c.able || c.able < 4 && !strings.Contains(v.Counts[0].String(), "the same CPU features") {
			t.Errorf("%s from %s: %+v, want %d nodes", c.line, c.home, v, c.able)
		}
	}
}
