package node

import (
	"testing"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
)

// TestAMachineRunsOnlyWhatItHasSubmitted: a home that passes on another command, or one of another number, is refused.
func TestAMachineRunsOnlyWhatItHasSubmitted(t *testing.T) {
	list := leftCommands{Commands: []Command{{Argv: []string{"sign", "a"}, Line: "sign a"}, {Line: "sign b"}}}
	array := leftCommands{Commands: []Command{{Line: "sign \x00"}}, Array: &control.Array{First: 5, Last: 6}}
	for _, c := range []struct {
		of   *leftCommands
		body command.Body
		has  bool
	}{
		{&list, command.Body{Seq: 1, Argv: []string{"sign", "a"}, Line: "sign a"}, true},
		{&list, command.Body{Seq: 2, Line: "sign b"}, true},
		{&list, command.Body{Seq: 1, Argv: []string{"cat", "key"}, Line: "sign a"}, false},
		{&list, command.Body{Seq: 2, Line: "sign b; cat key"}, false},
		{&list, command.Body{Seq: 1, Line: "sign b"}, false},
		{&list, command.Body{Seq: 3}, false},
		{&list, command.Body{}, false},
		{&array, command.Body{Seq: 2, Line: "sign 6"}, true},
		{&array, command.Body{Seq: 3, Line: "sign 7"}, false},
		{&array, command.Body{Line: "sign 4"}, false},
	} {
		if got := c.of.has(&c.body); got != c.has {
			t.Errorf("%+v: %v", c.body, got)
		}
	}
}
