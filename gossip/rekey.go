package gossip

import (
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
)

// Rekey switches the Cluster to new keys during a rotation of the cluster's secret. It must not be called concurrently
// with itself.
func (c *Cluster) Rekey(k identity.Keys) error {
	c.keys.Store(&k)
	c.notifyWatchersOfExpelled()
	if err := c.applyKeys(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	if !k.Sealing.Equal(k.Ring.Secret()) {
		return nil // not all members know the new secret yet
	}
	own, err := identity.ParseCertificate(c.ownCertificate())
	if err == nil && own.Cluster() == k.Ring.Cluster() {
		return nil
	}
	now := time.Now()
	return c.SetRecord(func(r *core.Record) {
		r.Certificate = k.Ring.Secret().Issue(c.id, now, now.Add(certificateLifetime)).Marshal()
	})
}

// notifyWatchersOfExpelled tells watchers that the state of each expelled member has changed.
func (c *Cluster) notifyWatchersOfExpelled() {
	ring := c.keys.Load().Ring
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.stateMachine.Members() {
		if ring.Expelled(peer.ID(m.ID)) {
			c.notifyWatchers(core.Changed{ID: m.ID, What: core.ChangedState})
		}
	}
}

func (c *Cluster) ownCertificate() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.Record.Certificate
}

// applyKeys passes the current keys to everything that encrypts messages.
func (c *Cluster) applyKeys() error {
	k := c.keys.Load()
	var news, gossip [][]byte
	for _, s := range k.Opening {
		news, gossip = append(news, s.NewsKey()), append(gossip, s.GossipKey())
	}
	err := errors.Join(c.newsSeal.Rekey(k.Sealing.NewsKey(), news...), c.recordSeal.Rekey(k.Sealing.NewsKey(), news...))
	if c.isRunning() {
		err = errors.Join(err, c.transport.Rekey(k.Sealing.GossipKey(), gossip...))
	}
	return err
}
