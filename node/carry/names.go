package carry

import (
	"context"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/view/names"
	"github.com/filchsched/filch/node/machine"
)

// This file connects the two ends of package names, which relays the lookups of users and groups to the home.

// queryName is the value of machineQuery.Kind for a request to one of the home's name services.
const queryName = 64

// nameServiceTimeout is how long a home waits for one of its name services. The peer has given up by then.
const nameServiceTimeout = 10 * time.Second

// nameSocketsOf returns the sockets of a machine's name services. A snapshot has none: those of the node that stores it
// know other users.
func nameSocketsOf(m servedMachine) []string {
	if _, ok := m.(*machine.Machine); !ok {
		return nil
	}
	return names.Sockets()
}

// answerNameQuery passes a peer's request on to a name service of this machine.
func answerNameQuery(m servedMachine, l *machineQuery) ([]byte, error) {
	if _, ok := m.(*machine.Machine); !ok {
		return nil, errProtocol
	}
	ctx, cancel := context.WithTimeout(context.Background(), nameServiceTimeout)
	defer cancel()
	return names.Ask(ctx, l.Path, l.Request)
}

// NameSockets implements view.NameServer.
func (o *machineClient) NameSockets() []string { return o.nameSockets }

// AskName implements view.NameServer.
func (o *machineClient) AskName(ctx context.Context, socket string, request []byte) ([]byte, error) {
	s, _, err := o.ask(ctx, machineQuery{Kind: queryName, Path: socket, Request: request})
	return s.NameReply, err
}

// hasNewNameService reports whether the path that a command has needed belongs to a name service that was started at
// home after the view was opened.
func (o *machineClient) hasNewNameService(ctx context.Context, needed string) bool {
	if needed != names.UserDBDir && needed != names.ResolverSocket && !names.IsRelayed(needed) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, nameServiceTimeout)
	defer cancel()
	s, _, err := o.ask(ctx, machineQuery{Kind: queryOwner})
	return err == nil && slices.ContainsFunc(s.NameSockets, func(socket string) bool { return !slices.Contains(o.nameSockets, socket) })
}
