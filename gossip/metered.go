package gossip

import (
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
)

// sparing gives the transport and the host the state machine's decisions about metered members (core/metered.go). Its
// methods take Cluster.mu.
type sparing struct{ c *Cluster }

// A contactUser is a Network that reaches a metered member through its contact. See host.Host.UseContacts.
type contactUser interface {
	UseContacts(contactOf func(peer.ID) peer.ID)
}

func (s sparing) Spares(id peer.ID) bool {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	return s.c.stateMachine.Spares(core.ID(id))
}

func (s sparing) StandIn() peer.ID {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if some := s.c.stateMachine.Some(1, -1); len(some) > 0 {
		return peer.ID(some[0])
	}
	return ""
}

func (s sparing) Contact() peer.ID {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if !s.c.stateMachine.IsQuiet() {
		return ""
	}
	return peer.ID(s.c.stateMachine.Contact())
}

func (s sparing) Wards() (wards []peer.ID) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for _, id := range s.c.stateMachine.Wards() {
		wards = append(wards, peer.ID(id))
	}
	return wards
}

func (s sparing) SkipsReconnect(id peer.ID) bool {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	m, _ := s.c.stateMachine.Member(core.ID(id))
	isJoining := len(s.c.joinLock) > 0 // the dial may then be this node's own attempt to reach its server
	if !isJoining && s.c.numExchanges.Load() == 0 && s.c.stateMachine.IsOldFailure(core.ID(id)) {
		return true
	}
	return m.State == core.Failed && !isJoining && (s.c.stateMachine.IsQuiet() || s.c.stateMachine.IsStranded())
}

func (s sparing) contactOf(id peer.ID) peer.ID {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	return peer.ID(s.c.stateMachine.ContactOf(core.ID(id)))
}
