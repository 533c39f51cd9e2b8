package compose

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/internal/router"
)

// The actions of a [Fault].
const (
	Kill  = "kill"
	Pause = "pause"
	Cut   = "cut"
	Heal  = "heal"
)

// A Fault is something that is done to a node or a rack, or its repair.
type Fault struct {
	Action, Target string
	Nodes          []Node // the target, or the nodes in it
}

// Fault returns the fault that applies an action to the node or rack named target.
func (p *Plan) Fault(action, target string) (Fault, error) {
	if !slices.Contains([]string{Kill, Pause, Cut, Heal}, action) {
		return Fault{}, fmt.Errorf("%q is not an action: give kill, pause, cut or heal", action)
	}
	all := p.Nodes()
	last := all[len(all)-1]
	all = slices.DeleteFunc(all, func(n Node) bool { return n.Name != target && n.RackName != target })
	if len(all) == 0 {
		return Fault{}, fmt.Errorf("the testbed has no node or rack %q: give a node from r1n1 to %s, or a rack from r1 to %s", target, last.Name, last.RackName)
	}
	return Fault{action, target, all}, nil
}

// Route sends a change to the router of a running testbed, and returns the router's new state.
func (e *Engine) Route(ctx context.Context, p *Plan, change router.Change) (state router.State, err error) {
	request, err := json.Marshal(change)
	if err != nil {
		return state, err
	}
	out, err := e.Inside(ctx, p.Container(RouterService), "route", string(request))
	if err == nil {
		err = json.Unmarshal(out, &state)
	}
	return state, err
}

// Inject applies a fault to a running testbed. It skips the nodes that already have the fault.
//
// The router cuts a rack off, so that its nodes still reach each other. A single node is disconnected from its network.
func (e *Engine) Inject(ctx context.Context, p *Plan, f Fault) error {
	isRack := f.Target == f.Nodes[0].RackName
	if isRack && f.Action == Cut {
		_, err := e.Route(ctx, p, router.Change{Cut: []string{f.Target}})
		return err
	}
	if isRack && f.Action == Heal {
		if _, err := e.Route(ctx, p, router.Change{Heal: []string{f.Target}}); err != nil {
			return err
		}
	}
	for _, n := range f.Nodes {
		out, err := e.Docker(ctx, "container", "inspect", "--format", "{{.State.Status}} {{len .NetworkSettings.Networks}}", n.Container)
		if err != nil {
			return err
		}
		status, networks, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
		for _, command := range faultCommands(f.Action, n, status, networks != "0") {
			if _, err := e.Docker(ctx, append(command, n.Container)...); err != nil {
				return err
			}
		}
	}
	return nil
}

// faultCommands returns the commands of docker that apply an action to a container, which has the given status. The
// caller appends the container's name.
func faultCommands(action string, n Node, status string, connected bool) (commands [][]string) {
	if action == Heal && !connected {
		commands = append(commands, []string{"network", "connect", "--ip", n.RackAddr.String(), "--alias", n.Name, n.RackNet})
	}
	switch {
	case action == Kill && status != "exited":
		commands = append(commands, []string{"kill"})
	case action == Pause && status == "running":
		commands = append(commands, []string{"pause"})
	case action == Cut && connected:
		commands = append(commands, []string{"network", "disconnect", n.RackNet})
	case action == Heal && status == "paused":
		commands = append(commands, []string{"unpause"})
	case action == Heal && status != "running":
		commands = append(commands, []string{"start"})
	}
	return commands
}
