package core

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file implements placement preferences among the nodes that may run a task. A job may prefer nodes with certain
// labels (Terms.Prefer), spread its tasks over the values of a label (Terms.Spread), or prefer the node that has its
// data (Terms.Near). For preferenceTimeout after a task arrives, the home node treats these preferences as
// requirements: it invites the preferred nodes and grants the task only to them. After that, any node that the job
// allows may take the task. (Delay scheduling: Zaharia et al., EuroSys 2010.)
//
// Spreading picks the label value that has received the fewest of the job's tasks so far, including finished tasks. A
// preference that no known member can satisfy causes no delay. Holders do not learn the preferences, so they sub-grant
// to any free peer.
//
// Scoring nodes was rejected, because the home node does not choose a node; it only answers the nodes that ask.

// preferenceTimeout is how long a task waits for a preferred node. It is long enough to invite an idle node, let it
// connect, and check its directory.
const preferenceTimeout = time.Second

// preferenceCache caches a job's terms with its preferences turned into requirements.
type preferenceCache struct {
	terms         Terms
	satisfiable   bool // some known node satisfies the preferences
	maxGrantTasks uint64
	computedAt    time.Duration // when the cached terms were computed

	attemptCount    uint32            // job.attemptCount at computedAt
	finishedByLabel map[string]uint64 // finished tasks, by value of the Terms.Spread label
}

// preferenceCacheTTL is how long a preferenceCache stays valid, since the members may change.
const preferenceCacheTTL = 100 * time.Millisecond

// hasPreferences reports whether the job has placement preferences.
func (t *Terms) hasPreferences() bool { return len(t.Prefer) > 0 || t.Spread != "" || t.Near != "" }

// effectiveTerms returns the terms that currently apply to the job's next queued task. They include the job's
// preferences as requirements until the task has waited for preferenceTimeout.
func (c *Core) effectiveTerms(j *job) *Terms {
	if t := &j.terms; !t.hasPreferences() {
		return t
	}
	for r := range j.queue.Runs() {
		until := j.arrivalTime(r.Lo) + preferenceTimeout
		if c.now >= until {
			break
		}
		if w := &j.preferences; w.computedAt == 0 || c.now-w.computedAt > preferenceCacheTTL || w.attemptCount != j.attemptCount {
			c.updatePreferences(j)
		}
		if !j.preferences.satisfiable {
			break
		}
		c.serveOffersAt(until)
		return &j.preferences.terms
	}
	return &j.terms
}

// updatePreferences recomputes j.preferences.
func (c *Core) updatePreferences(j *job) {
	w := &j.preferences
	w.computedAt, w.attemptCount, w.maxGrantTasks, w.terms = max(c.now, 1), j.attemptCount, 1<<64-1, j.terms
	w.terms.Where.preferredLabels = slices.Clone(j.terms.Prefer)
	if near := j.terms.Near; near != "" && (len(w.terms.Where.On) == 0 || slices.Contains(w.terms.Where.On, near)) {
		w.terms.Where.On = []PeerID{near}
	}
	all := c.capableNodeLabels(&w.terms)
	w.satisfiable = len(all) > 0 && (len(j.terms.Prefer) > 0 || j.terms.Near != "")
	if j.terms.Spread == "" {
		return
	}
	if len(all) == 0 {
		w.terms.Where.preferredLabels = nil
		all = c.capableNodeLabels(&w.terms)
	}
	got := make(map[string]uint64)
	for _, labels := range all {
		if value, ok := labelValue(labels, j.terms.Spread); ok {
			got[value] = w.finishedByLabel[value]
		}
	}
	if len(got) == 0 {
		return
	}
	for _, d := range append([]*downlink{c.localHolds}, c.activeDownlinks...) {
		for _, h := range d.holdsOf(j.id) {
			if value, ok := labelValue(c.labelsOf(d.peer), j.terms.Spread); ok {
				got[value] += h.Len()
			}
		}
	}
	own, _ := labelValue(c.cfg.Labels, j.terms.Spread)
	least, found := own, false
	if _, found = got[own]; !found {
		least = ""
	}
	for value, n := range got {
		if !found || n < got[least] || n == got[least] && least != own && value < least {
			least, found = value, true
		}
	}
	even := (j.taskCount + uint64(len(got)) - 1) / uint64(len(got))
	w.satisfiable, w.maxGrantTasks = true, max(1, even-min(even, got[least]))
	w.terms.Where.preferredLabels = append(w.terms.Where.preferredLabels, j.terms.Spread+"="+least)
}

// capableNodeLabels returns the labels of each node that is believed able to run a task, including this node.
func (c *Core) capableNodeLabels(t *Terms) (all [][]string) {
	if c.cores > 0 && c.exclusionReason(t) == cause.None {
		all = append(all, c.cfg.Labels)
	}
	for k := range c.cluster.members {
		if m := &c.cluster.members[k]; m.Peer != c.cfg.ID && m.mayRun(t) {
			all = append(all, m.Labels)
		}
	}
	return all
}

// labelsOf returns the labels of a node, as far as they are known.
func (c *peerSelector) labelsOf(p PeerID) []string {
	if p == c.cfg.ID {
		return c.cfg.Labels
	}
	m, _ := c.cluster.find(p)
	return m.Labels
}

// labelValue returns the value of a label.
func labelValue(labels []string, key string) (value string, ok bool) {
	for _, l := range labels {
		if value, ok := strings.CutPrefix(l, key); ok && strings.HasPrefix(value, "=") {
			return value[1:], true
		}
	}
	return "", false
}

// countSpreadOutcome counts n finished tasks under the host's value of the Terms.Spread label.
func (c *Core) countSpreadOutcome(j *job, host PeerID, n uint64) {
	if j.terms.Spread == "" {
		return
	}
	if value, ok := labelValue(c.labelsOf(host), j.terms.Spread); ok {
		if j.preferences.finishedByLabel == nil {
			j.preferences.finishedByLabel = make(map[string]uint64)
		}
		j.preferences.finishedByLabel[value] += n
	}
}

// withoutHomeFields returns a copy of the terms without the preferences, rate limit and retry delays, which only the
// home node uses.
func (t *Terms) withoutHomeFields() Terms {
	less := *t
	less.Prefer, less.Near, less.Spread, less.Every, less.Rest, less.LongestRest = nil, "", "", 0, 0, 0
	less.ImmutableArg = false
	return less
}
