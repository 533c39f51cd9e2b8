package core

import (
	"slices"
	"strings"
	"time"
)

// This file implements placement preferences among the nodes that may run a task. A job may prefer nodes with certain
// labels (Terms.Prefer), spread its tasks over the values of a label (Terms.Spread), or prefer the node that has its
// data (Terms.Near). For preferFor after a task arrives, the home node treats these preferences as requirements: it
// invites the preferred nodes and grants the task only to them. After that, any node that the job allows may take the
// task. (Delay scheduling: Zaharia et al., EuroSys 2010.)
//
// Spreading picks the label value that has received the fewest of the job's tasks so far, including finished tasks. A
// preference that no known member can satisfy causes no delay. Holders do not learn the preferences, so they sub-grant
// to any free peer.
//
// Scoring nodes was rejected, because the home node does not choose a node; it only answers the nodes that ask.

// preferFor is how long a task waits for a preferred node. It is long enough to invite an idle node, let it connect,
// and check its directory.
const preferFor = time.Second

// wishes caches a job's terms with its preferences turned into requirements.
type wishes struct {
	terms Terms
	known bool // some known node can satisfy them
	batch uint64
	at    time.Duration // when they were computed

	attempts uint32            // job.attempts at that time
	ended    map[string]uint64 // finished tasks, by value of the Terms.Spread label
}

// wishesLast is how long wishes stay cached, since the members may change.
const wishesLast = 100 * time.Millisecond

// hasWishes reports whether the job has placement preferences.
func (t *Terms) hasWishes() bool { return len(t.Prefer) > 0 || t.Spread != "" || t.Near != "" }

// narrowed returns the terms that currently apply to the job's next queued task. They include the job's preferences as
// requirements until the task has waited for preferFor.
func (c *Core) narrowed(j *job) *Terms {
	if t := &j.terms; !t.hasWishes() {
		return t
	}
	for r := range j.queue.Runs() {
		until := j.arrived(r.Lo) + preferFor
		if c.now >= until {
			break
		}
		if w := &j.wishes; w.at == 0 || c.now-w.at > wishesLast || w.attempts != j.attempts {
			c.wish(j)
		}
		if !j.wishes.known {
			break
		}
		c.serveAgain(until)
		return &j.wishes.terms
	}
	return &j.terms
}

// wish recomputes j.wishes.
func (c *Core) wish(j *job) {
	w := &j.wishes
	w.at, w.attempts, w.batch, w.terms = max(c.now, 1), j.attempts, 1<<64-1, j.terms
	w.terms.Where.wishes = slices.Clone(j.terms.Prefer)
	if near := j.terms.Near; near != "" && (len(w.terms.Where.On) == 0 || slices.Contains(w.terms.Where.On, near)) {
		w.terms.Where.On = []PeerID{near}
	}
	all := c.ableFor(&w.terms)
	w.known = len(all) > 0 && (len(j.terms.Prefer) > 0 || j.terms.Near != "")
	if j.terms.Spread == "" {
		return
	}
	if len(all) == 0 {
		w.terms.Where.wishes = nil
		all = c.ableFor(&w.terms)
	}
	got := make(map[string]uint64)
	for _, labels := range all {
		if value, ok := labelled(labels, j.terms.Spread); ok {
			got[value] = w.ended[value]
		}
	}
	if len(got) == 0 {
		return
	}
	for _, d := range append([]*downlink{c.local}, c.downList...) {
		for _, h := range d.held(j.id) {
			if value, ok := labelled(c.labelsOf(d.peer), j.terms.Spread); ok {
				got[value] += h.Len()
			}
		}
	}
	own, _ := labelled(c.cfg.Labels, j.terms.Spread)
	least, found := own, false
	if _, found = got[own]; !found {
		least = ""
	}
	for value, n := range got {
		if !found || n < got[least] || n == got[least] && least != own && value < least {
			least, found = value, true
		}
	}
	even := (j.n + uint64(len(got)) - 1) / uint64(len(got))
	w.known, w.batch = true, max(1, even-min(even, got[least]))
	w.terms.Where.wishes = append(w.terms.Where.wishes, j.terms.Spread+"="+least)
}

// ableFor returns the labels of each node that is believed able to run a task, including this node.
func (c *Core) ableFor(t *Terms) (all [][]string) {
	if c.cores > 0 && c.barred(t) == "" {
		all = append(all, c.cfg.Labels)
	}
	for k := range c.near.members {
		if m := &c.near.members[k]; m.Peer != c.cfg.ID && m.mayRun(t) {
			all = append(all, m.Labels)
		}
	}
	return all
}

// labelsOf returns the labels of a node, as far as they are known.
func (c *scout) labelsOf(p PeerID) []string {
	if p == c.cfg.ID {
		return c.cfg.Labels
	}
	m, _ := c.near.find(p)
	return m.Labels
}

// labelled returns the value of a label.
func labelled(labels []string, key string) (value string, ok bool) {
	for _, l := range labels {
		if value, ok := strings.CutPrefix(l, key); ok && strings.HasPrefix(value, "=") {
			return value[1:], true
		}
	}
	return "", false
}

// endedAt counts n finished tasks under the host's value of the Terms.Spread label.
func (c *Core) endedAt(j *job, host PeerID, n uint64) {
	if j.terms.Spread == "" {
		return
	}
	if value, ok := labelled(c.labelsOf(host), j.terms.Spread); ok {
		if j.wishes.ended == nil {
			j.wishes.ended = make(map[string]uint64)
		}
		j.wishes.ended[value] += n
	}
}

// forHolders returns a copy of the terms without the preferences, rate limit and retry delays, which only the home node
// uses.
func (t *Terms) forHolders() Terms {
	less := *t
	less.Prefer, less.Near, less.Spread, less.Every, less.Rest, less.LongestRest = nil, "", "", 0, 0, 0
	return less
}
