package core

import (
	"cmp"
	"slices"
	"time"
)

// A source is something that a victim may hand over: queued tasks of a job of
// ours, or unstarted ones that we hold.
type source struct {
	since time.Duration
	terms *Terms
	job   *job     // of ours
	up    *uplink  // or held from
	stays bool     // it may start here
	held  *heldJob // there
	span  Span
	lot   *lot
	tried *tried // it could not start where it was tried
	lacks int64  // bytes of files that each task needs and the peer that asks does not have
	near  bool   // its files are here, or at another peer

	place   uint64  // job.place of a queued job, 0 for a task that waits for another node, or heldPlace
	cohort  *cohort // whose later members the source also stands for, or nil
	tenant  Service // of the job's tenant, if the sources are ordered by service
	service float64 // of the job, likewise
}

// id is the job's.
func (s *source) id() JobID {
	if s.job != nil {
		return s.job.id
	}
	return s.held.id
}

// keepsFrom reports whether a peer is not to get the source, since it could not start it, or other tasks of its job.
func (s *source) keepsFrom(p PeerID) bool {
	switch {
	case s.job == nil:
		return s.held.keepsFrom(p, s.lot)
	case s.tried != nil:
		return s.job.missing.avoids(s.tried, p)
	}
	return s.job.now < s.job.missing.stayUntil || slices.Contains(s.job.missing.off, p)
}

// handOver grants a share of the surplus to a peer that offers room: at most half in
// estimated time, rounded up to a task, least-served job first (service.go), otherwise oldest first;
// not more than the offer asks for.
func (c *Core) handOver(d *downlink, o *standing) (why string, rest time.Duration, ok bool) {
	if back := c.returnToLender(d.peer, o); back != "" {
		return back, 0, false
	}
	sources, surplus, stays := c.surplusFor(d.peer)
	if o.Below == 0 && severalCompete(sources) && slices.ContainsFunc(sources, func(s source) bool { return !s.job.competes() }) {
		sources = withFollowers(sources, d.peer) // the position of a source that does not compete depends on all others
	}
	slices.SortStableFunc(sources, func(a, b source) int { return cmp.Compare(a.since, b.since) })
	if sources, o.service = c.orderFor(sources, o.Below); len(sources) == 0 && o.service > 0 {
		return reasonService, surplus, false
	}
	half := surplus - stays/2 // of what cannot run here, all
	if c.cores == 0 {
		half = surplus
	}
	offer := o.Offer
	offer.Free = slices.Clone(o.Free)
	s := share{c: c, d: d, o: &offer, came: o.came, here: surplus / time.Duration(max(1, c.cores)), stays: stays, time: max(0, min(half, o.Time)), tasks: uint64(o.Tasks), why: reasonNoSurplus}
	walk(sources, sourceWalker{&s})
	if len(s.parts) == 0 && o.service > 0 && s.why != reasonProving && s.why != reasonUnsaid {
		return reasonService, surplus, false // the peer cannot run the jobs below its limit, and may run the others later
	} else if len(s.parts) == 0 {
		return s.why, surplus, false
	}
	rest = surplus - s.given
	c.grant(d, o.N, s.parts, s.holds, rest)
	return "", rest, true
}

// surplus returns what waits here and may leave, how long it would take one core, and how
// much of that could start here. The list has only the first member of each cohort.
func (c *Core) surplus() (list []source, sum, stays time.Duration) { return c.surplusFor("") }

// surplusFor is surplus with the tasks of each job in the order in which a peer should get them.
func (c *Core) surplusFor(p PeerID) (list []source, sum, stays time.Duration) {
	count := func(s *source, n uint64) {
		if s.terms.Where.Local {
			return // listed, so that the refusal is counted
		}
		work := c.est.work(s.terms, n)
		if s.cohort != nil {
			jobs := time.Duration(len(s.cohort.members))
			work = min(work, maxWork/jobs+1) * jobs
		}
		sum = min(sum+work, maxWork)
		if s.stays {
			stays = min(stays+work, maxWork)
		}
	}
	c.straying = slices.DeleteFunc(c.straying, func(j *job) bool { return j.astray.Len() == 0 })
	for _, j := range c.straying {
		s := source{since: j.since, terms: &j.terms, job: j}
		count(&s, min(j.astray.Len(), c.spare(j)))
		for _, i := range c.strays(j) {
			s.span, s.tried = Span{i, i + 1}, j.missing.tried[i]
			list = append(list, s)
		}
	}
	for j := range c.distinctJobs() {
		spare := c.spare(j)
		if spare -= min(spare, j.astray.Len()); spare == 0 {
			continue
		}
		t := c.narrowed(j)
		if t == &j.wishes.terms {
			spare = min(spare, j.wishes.batch)
		}
		s := source{since: j.since, terms: t, job: j, place: j.place, cohort: j.followers(), stays: t.Gang == 0 && c.barredJob(j) == "" && c.equipped(&j.terms)}
		count(&s, min(j.queue.Len(), spare))
		most := len(list) + maxParts
		for r := range j.queuedFor(p) {
			s.span, s.lacks, s.near = Span{r.Lo, r.Lo + min(r.Len(), spare)}, r.bytes, r.elsewhere
			spare -= s.span.Len()
			if list = append(list, s); spare == 0 || len(list) == most {
				break
			}
		}
	}
	for _, u := range c.upOrder {
		for _, h := range u.order {
			s := source{terms: &h.terms, up: u, held: h, place: heldPlace, stays: c.equipped(&h.terms)}
			count(&s, h.unstarted)
			most := len(list) + maxParts
			for _, q := range h.waiting() {
				s.since, s.span, s.lot, s.near = q.born, q.Span, q.lot, q.here
				if list = append(list, s); len(list) == most {
					break
				}
			}
		}
	}
	return list, sum, stays
}

// returnToLender hands work back when the asking peer has lent it, or is its home: what our free
// cores do not take. That peer may have no free core either. So
// a little work that has just come stays here; otherwise it would go to and fro.
func (c *Core) returnToLender(p PeerID, o *standing) (why string) {
	u := c.ups[p]
	if u == nil || u.state != linkOpen {
		return ""
	}
	n := uint64(0)
	for _, h := range u.order {
		if h.terms.Where.excludes(p, o.Labels) == "" {
			n += h.unstarted
		}
	}
	free := uint64(c.free())
	if n <= free {
		return ""
	}
	n -= free
	since := o.came // work that came after the offer stays: its lender had it, and gave it away
	if n <= uint64(c.cores) || o.Cores <= 0 {
		since = 0
	}
	if c.handBack(u, &o.Offer, min((n+1)/2, uint64(o.Tasks)), since) > 0 {
		return reasonOwn
	}
	return ""
}

// A share is what one offer gets.
type share struct {
	c     *Core
	d     *downlink
	o     *Offer
	time  time.Duration
	given time.Duration
	tasks uint64
	here  time.Duration // until what waits here has started here
	came  time.Duration // when the offer did
	stays time.Duration // work that could start here and is not given away
	blind uint64        // tasks given of jobs with files, though the thief has yet to say what it has, or another peer has these
	alone bool          // a suspect was taken: nothing else goes with it
	parts []Part
	holds []hold
	why   string

	reached takeStage // by the last call of take
}

func (s *share) full() bool {
	return s.alone || s.tasks == 0 || len(s.parts) == maxParts || len(s.parts) > 0 && s.given >= s.time
}

// unfit returns why a source cannot go to this thief.
func (s *share) unfit(src *source) string {
	t := src.terms
	if src.job != nil {
		if src.keepsFrom(s.d.peer) {
			return reasonLacks
		}
		if t.Every > 0 && s.o.Cores <= 0 {
			return reasonLater
		}
		if why := s.o.unable(s.d.peer, t); why != "" {
			return why
		}
		return s.d.dirOf(src.job.id, t)
	}
	if why := s.o.unable(s.d.peer, t); why != "" {
		return why
	}
	switch {
	case src.keepsFrom(s.d.peer):
		return reasonLacks
	case src.up.chain(src.held.id, s.d.peer) || src.lot.warrant.Holder == s.d.peer:
		return reasonOwn
	case src.lot.depth >= maxDepth:
		return reasonDepth
	case src.lot.suspect:
		return reasonSuspect
	case t.Gang > 0:
		return reasonGang
	case src.lot.lane.until-s.c.now < minLeft:
		return reasonLease
	}
	return s.d.dirOf(src.held.id, t)
}

// take moves as much of a source as the offer has room for.
func (s *share) take(src *source) {
	id := src.id()
	why := s.unfit(src)
	if why != "" {
		s.refuse(src, why)
		return
	}
	s.reached = checkedRoom
	e := s.c.est.of(src.terms)
	unknown := src.job != nil && !src.job.inputs.knows(s.d.peer)
	near := src.job != nil && src.near
	switch {
	case unknown && s.o.Cores <= 0 && s.c.now < s.came+keepFor:
		s.c.serveAgain(s.came + keepFor)
		s.refuse(src, reasonUnsaid)
		return
	case near && (s.o.Cores <= 0 || len(s.parts) > 0): // it asks again when nothing else is left
		s.refuse(src, reasonSooner)
		return
	}
	blind := unknown || near || src.job != nil && (s.noPrefetch(src.job, e) || src.terms.Every > 0 || src.terms.Gang > 0 && !s.joins(src.terms))
	for at := src.span.Lo; at < src.span.Hi && !s.full(); {
		n := max(1, min(uint64((s.time-s.given)/e), s.tasks))
		if blind {
			if s.blind >= uint64(max(1, s.o.Cores)) {
				return
			}
			n = min(n, uint64(max(1, s.o.Cores))-s.blind)
		}
		if src.job != nil {
			if n = min(n, s.c.countedSpare(src.job)); n == 0 {
				return // another job in this grant has got the last ones
			}
		}
		if takes, short := s.o.takes(src.terms); short == "" {
			n = min(n, takes)
		} else {
			return
		}
		if s.o.Cores == coresHeld || s.joins(src.terms) {
			if n = min(n, s.beside(src)); n == 0 {
				return // a peer that waits for nothing else has not been refused
			}
		} else if src.stays {
			if n = min(n, s.sooner(src, e)); n == 0 {
				s.refuse(src, reasonSooner)
				return
			}
		}
		s.reached = checkedTasks
		part := Span{at, min(src.span.Hi, at+n)}
		at = part.Hi
		suspect := false
		if src.job != nil {
			clean := src.job.alike(part)
			if suspect = clean.Len() == 0; suspect {
				if at = part.Lo + 1; len(s.parts) > 0 {
					continue
				}
				part.Hi = at
			} else {
				part, at = clean, clean.Hi
			}
		}
		if src.job != nil && src.job.missing.triedAt(part.Lo, s.d.peer) {
			s.refuse(src, reasonLacks)
			continue
		}
		if s.d.refused(s.c.now, id, part) {
			s.refuse(src, reasonRefused)
			s.c.serveAgain(s.c.now + refusalLasts)
			part.Hi = part.Lo + 1 // look at them one by one
			if at = part.Hi; s.d.refused(s.c.now, id, part) {
				continue
			}
		}
		if j := src.job; j != nil {
			if part = s.c.grantable(j, s.d, part); part.Len() == 0 {
				s.refuse(src, j.unmarked())
				return
			}
			at = part.Hi
		}
		s.alone = suspect
		s.add(src, part, suspect)
		s.given += e * time.Duration(part.Len())
		if src.stays {
			s.stays -= e * time.Duration(part.Len())
		}
		s.tasks -= min(s.tasks, part.Len())
		s.o.fill(src.terms, part.Len())
		if blind {
			s.blind += part.Len()
		}
	}
}

// joins tells whether tasks are members of gangs that would start there beside what runs.
func (s *share) joins(t *Terms) bool { return t.Gang > 0 && s.o.Cores <= 0 }

func (s *share) refuse(src *source, why string) {
	s.why = why
	if why == reasonProving || why == reasonUnsaid {
		return // an answer is outstanding: nothing was refused
	}
	if src.cohort != nil {
		src.cohort.recordRefusal(s.d.peer, why, s.c.now)
	}
	if src.job != nil {
		src.job.story.refusals.count(s.d.peer, why, src.span.Len(), s.c.now)
	} else {
		s.c.passes(src.held.id).refusals.count(s.d.peer, why, src.span.Len(), s.c.now)
	}
}

// add appends a part and its hold, and records the grant.
func (s *share) add(src *source, span Span, suspect bool) {
	c, t := s.c, src.terms
	h := hold{Span: span, fences: t.fences(), suspect: suspect}
	p := Part{Terms: *t, Suspect: suspect}
	if j := src.job; j != nil {
		c.gather(j, span.Lo)
		p.Terms, p.Fails = j.terms.forHolders(), j.noteAt(span.Lo).Fails
		h.attempt = j.issue(span.Len())
		p.Warrant = c.issueWarrant(j.id, span, h.attempt, s.d.peer)
		p.Depth = 1
		p.Piece = Piece{j.id, span, h.attempt}
		p.Not, p.Anyway = j.missing.notFor(span.Lo)
		p.Here = j.inputs.isAt(s.d.peer, span.Lo)
		p.Safe = j.safe(span.Lo)
		c.countHold(j, span)
		j.tell(entry{Kind: storyGranted, Span: span, Attempt: h.attempt, Peer: s.d.peer, Why: offeredRoom, Choice: s.choice(src)})
	} else {
		h.attempt, h.lane = src.lot.attempt, src.lot.lane
		p.Warrant, p.Depth, p.Fails = src.lot.warrant, src.lot.depth+1, src.lot.fails
		p.Not, p.Anyway, p.Safe = src.lot.not, src.lot.anyway, src.lot.safe
		p.Piece = Piece{src.held.id, span, h.attempt}
		src.held.each(span, h.attempt, func(q *slot) bool {
			q.state, q.to = ClaimSub, s.d.peer
			return true
		})
		c.pass(p.Piece, storyLent, s.d.peer, offeredRoom, s.choice(src))
	}
	if p.Terms.Estimate = c.est.of(t); t.descends() {
		p.Terms.Hops = c.nextHops(t.Root)
	}
	s.parts = append(s.parts, p)
	s.holds = append(s.holds, h)
}

// offeredRoom is why a share goes to a peer, for the story.
const offeredRoom = "it had spare capacity"
