package follower

import (
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal/core"
)

// A Translator lets the scheduler treat all features as labels, although some peers have features without their labels.
// It implements steal.Translator, so only the driver's loop calls its methods.
type Translator struct {
	// Evidence returns what a peer has published by gossip, and Members lists the members. Neither may block.
	Evidence func(core.PeerID) feature.Evidence
	Members  func() []control.Member

	olderPeers map[core.PeerID]string // the operating system of each peer whose last offer had no labels of features
}

// Incoming adds the labels of features to the jobs that need them, and to the offers of peers that have them.
func (t *Translator) Incoming(ev core.Event) core.Event {
	switch e := ev.(type) {
	case core.Submit:
		e.Terms.Where.Require = fit.Requirements(&e.Terms)
		return e
	case core.Adopt:
		e.Terms.Where.Require = fit.Requirements(&e.Terms)
		return e
	case core.Restore:
		e.Terms.Where.Require = fit.Requirements(&e.Terms)
		return e
	case core.Left:
		delete(t.olderPeers, e.Peer)
	case core.Received:
		switch m := e.Frame.Msg.(type) {
		case core.Grant: // the parts were decoded for this event, so they may be changed
			for k := range m.Parts {
				m.Parts[k].Terms.Where.Require = fit.Requirements(&m.Parts[k].Terms)
			}
		case core.Offer:
			if !slices.ContainsFunc(m.Labels, feature.IsLabel) {
				e.Frame.Msg = t.withInferredLabels(e.From, m)
				return e
			}
			delete(t.olderPeers, e.From)
		}
	}
	return ev
}

// withInferredLabels returns the offer of a peer that announces no features, with the labels of those that it has.
func (t *Translator) withInferredLabels(from core.PeerID, o core.Offer) core.Offer {
	labels, system := t.Evidence(from).OfOffer(o.Labels, slices.Contains(o.Kinds, task.KindWasm))
	if t.olderPeers == nil {
		t.olderPeers = make(map[core.PeerID]string)
	}
	t.olderPeers[from] = system
	o.Labels = slices.Concat(o.Labels, labels)
	return o
}

// Outgoing rewrites a grant for a peer that cannot read the labels of features.
func (t *Translator) Outgoing(to core.PeerID, g core.Grant) core.Grant {
	system, isOlder := t.olderPeers[to]
	needsFeature := func(p core.Part) bool { return slices.ContainsFunc(p.Terms.Where.Require, feature.IsLabel) }
	if !isOlder || !slices.ContainsFunc(g.Parts, needsFeature) {
		return g
	}
	members := t.Members()
	g.Parts = slices.Clone(g.Parts)
	for k := range g.Parts {
		if p := &g.Parts[k]; needsFeature(*p) {
			p.Terms.Where = fit.ForOlderGrantor(&p.Terms, string(to), system, members)
		}
	}
	return g
}
