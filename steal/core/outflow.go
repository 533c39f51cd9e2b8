package core

import (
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
	outflowTTL = 10 * time.Minute
	// A call is repeated if its result needs more than minTransferPerWork times as long to travel as to be computed,
	// and minGainByRepeat in addition.
	minTransferPerWork, minGainByRepeat = 2, 50 * time.Millisecond
	// slowestLinkRate is the lowest rate, in bytes per second, that an unmeasured link is expected to have.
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
	chosen    map[PeerID]bool // the nodes that the plan has chosen in spite of this outflow, after measuring their links
}

func (c *Core) handleResultStored(ev ResultStored) {
	g, key := &c.graphs, stageKey{ev.Function, ev.Stage}
	stage := c.outflowOf(key)
	switch {
	case ev.IsSmall:
		stage = stageOutflow{}
	case ev.Bytes == 0:
		stage.Bytes /= 2 // the results of the other calls may still have to travel
	default:
		if stage.Bytes < ev.Bytes/2 || stage.chosen == nil {
			stage.chosen = make(map[PeerID]bool)
		}
		stage.Outflow, stage.expiresAt = ev.Outflow, c.step.Now+outflowTTL
		g.activeUntil = c.step.Now + maxRoundPause
	}
	putBounded(g.outflows, key, stage)
	if ev.At != "" && ev.Bytes > 0 {
		for _, link := range c.returnFrom(ev.At).Reserve(ev.Outflow, c.step.Now) {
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
	home := c.siteOf(&Member{Peer: c.step.Config.ID}, links)
	from := home
	for k := range c.step.Cluster.Members { // siteOf also counts the cores behind each link
		site := c.siteOf(&c.step.Cluster.Members[k], links)
		if site.Peer == peer {
			from = site
		}
	}
	return plan.NewReturn(&from, &home)
}

// JudgeResult returns how long it is worth waiting for a call to be repeated, because its result is behind a link that is too
// narrow for it. It returns 0 if the result should be used. If that depends on a link that has not been measured, JudgeResult
// also returns the name of that link.
func (c *Core) JudgeResult(r ResultStored) (repeatWithin time.Duration, unmeasuredLink string) {
	stage := c.outflowOf(stageKey{r.Function, r.Stage})
	wasForeseen := stage.chosen[r.At] && stage.Bytes >= r.Bytes/2
	if wasForeseen || r.Bytes <= minTransferPerWork*r.InputBytes {
		return 0, ""
	}
	path := c.returnFrom(r.At)
	limit, delay, cores := minTransferPerWork*r.Work+minGainByRepeat, path.Delay(r.Outflow, c.step.Now), path.Link().Cores
	switch {
	case delay == 0 || !path.LeavesRack() || !path.HasCoresAtHome():
		return 0, ""
	case !path.IsMeasured() && toDuration(float64(cores*r.Bytes)/slowestLinkRate) > limit:
		return 0, path.Link().Name
	case !path.IsMeasured() || delay <= limit:
		return 0, ""
	}
	return limit + 2*time.Duration(cores)*delay, "" // each core behind the link probably has two such results
}

// delayByResult returns how much the later transfer of its result counts against running a call on a node. The transfer also
// pays for the later stages on that node, so the call bears only the fraction runTime/Work of it.
func (n *planNode) delayByResult(out Outflow, endsAt, runTime time.Duration) time.Duration {
	return time.Duration(float64(n.toHome.Delay(out, endsAt)) * float64(runTime) / float64(max(runTime, out.Work)))
}
