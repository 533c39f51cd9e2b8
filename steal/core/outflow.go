package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/plan"
)

// This file counts the results of a graph's calls, which have to cross links later. The driver reports each large result
// (ResultStored), and the plan assumes the same of the function's next calls.
//
// The first calls of a function are placed before that is known. Holding them back would leave distant cores idle at the start
// of every graph. Instead, the driver asks before it uses such a result (JudgeResult), and repeats the call if that is quicker.

const (
	// outflowTTL is how long a reported result stands for the other calls of its function.
	outflowTTL = CopyTTL
	// A call is repeated if its result needs more than minTransferPerWork times as long to travel as to be computed.
	minTransferPerWork = 2
	// slowestLinkRate is the lowest rate, in bytes per second, that is suspected of a link that has not been measured.
	slowestLinkRate = 256 << 10
)

// A stageKey tells the calls of a function that create data from those that transform it.
type stageKey struct {
	function string
	stage    Stage
}

// A stageOutflow is the latest report for a stageKey.
type stageOutflow struct {
	Outflow
	expiresAt time.Duration
	chosen    map[PeerID]bool // the nodes that the plan has chosen although it knew this traffic and their links
}

func (c *Core) handleResultStored(ev ResultStored) {
	g, key := &c.graphs, stageKey{ev.Function, ev.Stage}
	stage := c.outflowOf(key)
	if ev.Bytes == 0 {
		stage.Bytes /= 2 // the other calls may have other uses
	} else {
		if stage.Bytes < ev.Bytes/2 || stage.chosen == nil {
			stage.chosen = make(map[PeerID]bool)
		}
		stage.Outflow, stage.expiresAt = ev.Outflow, c.step.Now+outflowTTL
		g.activeUntil = c.step.Now + maxRoundPause
	}
	putBounded(g.outflows, key, stage)
	if ev.At != "" && ev.Bytes > 0 {
		for _, link := range c.returnFrom(ev.At).Reserve(ev.Bytes, c.step.Now) {
			putBounded(g.resultsEndAt, link.Name, link.ResultsEndAt)
		}
	}
	c.replanSoon()
}

func (c *Core) outflowOf(key stageKey) stageOutflow {
	if stage := c.graphs.outflows[key]; c.step.Now < stage.expiresAt {
		return stage
	}
	return stageOutflow{}
}

func (j *job) stageKey() stageKey { return stageKey{j.terms.Name, j.terms.Stage} }

// movesMuchData reports whether the calls of a graph's job have large inputs, or large results that will travel.
func (c *Core) movesMuchData(j *job) bool {
	return j.terms.Stage == LargeInputs || j.terms.Stage == SmallInputs && c.outflowOf(j.stageKey()).Bytes > 0
}

func (c *Core) returnFrom(peer PeerID) plan.Return {
	links := make(map[string]*plan.Link)
	m, _ := c.step.Cluster.Find(peer)
	m.Peer = peer
	from, home := c.siteOf(&m, links), c.siteOf(&Member{Peer: c.step.Config.ID}, links)
	return plan.NewReturn(&from, &home)
}

// JudgeResult reports whether a call should be repeated, because its result is behind a link that is too narrow for it. If
// that depends on a link that has not been measured, JudgeResult returns the name of that link instead.
func (c *Core) JudgeResult(r ResultStored) (repeat bool, unmeasuredLink string) {
	stage, way := c.outflowOf(stageKey{r.Function, r.Stage}), c.returnFrom(r.At)
	wasForeseen := stage.chosen[r.At] && stage.Bytes >= r.Bytes/2
	if wasForeseen || !way.LeavesRack() || c.step.Trust.Restricts(r.At) || r.Bytes <= minTransferPerWork*r.InputBytes {
		return false, ""
	}
	limit, link := minTransferPerWork*r.Work+startTolerance, way.Link().Name
	var coresBehind, coresBefore int64
	for _, m := range c.step.Cluster.Members {
		names := c.linkNamesOf(m.Peer)
		if slices.Contains(names[:], link) {
			coresBehind += int64(m.Cores)
		} else if !m.IsClosed {
			coresBefore += int64(m.Cores)
		}
	}
	switch {
	case coresBefore == 0:
		return false, ""
	case !way.IsMeasured() && toDuration(float64(coresBehind*r.Bytes)/slowestLinkRate) > limit:
		return false, link
	}
	return way.IsMeasured() && way.Delay(r.Bytes, c.step.Now) > limit, ""
}

// delayByResult returns how much the later transfer of its result counts against running a call on a node. The call bears
// only its own part of that time, because the stages that follow it on the node gain from the node's cores too.
func (p *graphPlan) delayByResult(out Outflow, n *planNode, endsAt, runTime time.Duration) time.Duration {
	if out.Bytes == 0 {
		return 0
	}
	return toDuration(n.toHome.Delay(out.Bytes, endsAt).Seconds() * runTime.Seconds() / max(runTime, out.Work).Seconds())
}
