package wire

import (
	"slices"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// Minimum encoded sizes of the structs in this file, in bytes.
const (
	leastPiece   = 7
	leastClaim   = 1 + leastPiece + 1 + leastWarrant
	leastWarrant = 1 + 3 + 18
	leastLane    = 3
	leastPart    = 1 + leastPiece + 1 + leastWarrant + 4
	leastJob     = 1 + 2 + 16
	leastEnd     = 1 + leastPiece + 2 + leastWarrant
	leastExcept  = 6
	leastOutcome = 1 + leastPiece + leastWarrant + 4
)

func (c *coder) job(j *core.JobID) {
	c.peer(&j.Home)
	c.U64(&j.Seq)
}

func (c *coder) span(s *core.Span) {
	c.U64(&s.Lo)
	c.U64(&s.Hi)
	if c.Reading && c.Err == nil && s.Hi <= s.Lo {
		c.Failf("the task range from %d to %d is empty", s.Lo, s.Hi)
	}
}

func (c *coder) attempt(a *core.Attempt) {
	c.U64(&a.Incarnation)
	c.U32(&a.N)
}

func (c *coder) piece(p *core.Piece) {
	x := c.Open(6)
	c.job(&p.Job)
	c.span(&p.Span)
	c.attempt(&p.Attempt)
	c.Close(x)
}

func (c *coder) pieces(p *[]core.Piece) { list(c, p, maxClaims, leastPiece, (*coder).piece) }

// warrant codes a Warrant. Unlike a span, its range may be empty: Lo and Hi are 0 when a middle reports on tasks that
// it never received.
func (c *coder) warrant(w *core.Warrant) {
	x := c.Open(4)
	c.U64(&w.Lo)
	c.U64(&w.Hi)
	c.peer(&w.Holder)
	c.Fixed(w.MAC[:])
	c.Close(x)
}

func (c *coder) claim(q *core.Claim) {
	x := c.Open(3)
	c.piece(&q.Piece)
	if c.U8((*uint8)(&q.State)); c.Reading && (q.State < core.ClaimUnstarted || q.State > core.ClaimGoneUp) {
		c.Failf("a task is reported in the unknown state %d", q.State)
	}
	c.warrant(&q.Warrant)
	c.Close(x)
}

func (c *coder) claims(q *[]core.Claim) { list(c, q, maxClaims, leastClaim, (*coder).claim) }

func (c *coder) lane(l *core.LaneLeft) {
	x := c.Open(2)
	c.U32(&l.Lane)
	c.Duration(&l.Left)
	c.Close(x)
}

func (c *coder) lanes(l *[]core.LaneLeft) { list(c, l, maxLanes, leastLane, (*coder).lane) }

// termsFields and partFields are the numbers of required fields.
const (
	termsFields = 14
	partFields  = 10
)

func (c *coder) terms(t *core.Terms) {
	x := c.OpenLater(termsFields, 2+laterFields(t))
	c.name(&t.Name)
	c.taskKind(&t.Kind)
	c.Bool(&t.Idempotent)
	c.Bool(&t.Keep)
	c.Bool(&t.Durable)
	c.U8(&t.Retries)
	c.U8(&t.CrashLimit)
	c.Duration(&t.Estimate)
	c.needs(&t.Needs)
	c.I8(&t.Nice)
	c.U32(&t.InBytes)
	c.U32(&t.OutBytes)
	c.where(&t.Where)
	for _, more := range []*bool{&t.Child, &t.Sleep} {
		if x > 0 {
			c.Bool(more)
			x--
		}
	}
	if x >= needFields {
		c.exactNeeds(&t.Needs)
	}
	if x >= tenantFields {
		c.name(&t.As)
		c.U8((*uint8)(&t.Yield))
	}
	if x >= placeFields {
		list(c, &t.Prefer, maxLabels, 1, (*coder).name)
		c.name(&t.Spread)
		c.Duration(&t.Every)
	}
	if x >= gangFields {
		c.U32(&t.Gang)
	}
	if x >= rootFields {
		// The home node is written as a plain name. Earlier releases skip this field, so it must not get an index in
		// c.peers.
		c.name((*string)(&t.Root.Home))
		c.U64(&t.Root.Seq)
		c.U32(&t.Hops)
	}
	for _, known := range []int{rootFields, gangFields, placeFields, tenantFields, needFields} {
		if x >= known {
			c.Close(x - known)
			return
		}
	}
}

// The number of optional fields of Terms, up to and including each group. They follow Child and Sleep, which every
// release since the second writes. The groups are the exact needs, the tenant, the placement options that only the home
// node uses, the gang size and the root job.
const (
	needFields   = 1
	tenantFields = needFields + 2
	placeFields  = tenantFields + 3
	gangFields   = placeFields + 1
	rootFields   = gangFields + 3
)

// laterFields returns the number of optional fields needed to encode t. Trailing groups that are not set are omitted.
func laterFields(t *core.Terms) int {
	switch {
	case t.Root != core.JobID{}:
		return rootFields
	case t.Gang > 0:
		return gangFields
	case len(t.Prefer) > 0 || t.Spread != "" || t.Every != 0:
		return placeFields
	case t.As != "" || t.Yield != 0:
		return tenantFields
	case !t.Needs.Whole():
		return needFields
	}
	return 0
}

// needs codes resources in the format of the first release: whole cores, and the most memory that the task may use.
func (c *coder) needs(r *task.Resources) {
	cores, memory := int32(r.Cores.Ceil()), r.MostMemory()
	c.I32(&cores)
	c.I64(&memory)
	if c.Reading {
		r.Cores, r.Memory = task.Count(int(cores)), memory
	}
}

// exactNeeds codes resources in full, in the notation of package task. The first release skips this field. That is safe
// because its offers list no named resources, so it is never granted a task that needs any.
func (c *coder) exactNeeds(r *task.Resources) {
	all := r.List()
	list(c, &all, task.MaxNamed+2, 1, (*coder).name)
	if c.Reading && c.Err == nil {
		exact, err := task.ParseResources(all)
		c.Fail(err)
		*r = exact
	}
}

func (c *coder) where(w *core.Where) {
	x := c.Open(6)
	list(c, &w.Require, maxLabels, 1, (*coder).name)
	list(c, &w.On, maxPeers, 1, (*coder).peer)
	list(c, &w.Avoid, maxPeers, 1, (*coder).peer)
	c.Bool(&w.Local)
	c.U32(&w.MaxRunning)
	c.dir(&w.Dir)
	c.Close(x)
}

func (c *coder) dir(d **core.Dir) {
	switch {
	case c.Reading && c.Null():
		return
	case c.Reading:
		*d = new(core.Dir)
	case *d == nil:
		c.B = pack.AppendNil(c.B)
		return
	}
	x := c.Open(3)
	c.path(&(*d).Path)
	c.name(&(*d).File)
	c.Fixed((*d).Nonce[:])
	c.Close(x)
}

// path codes a file path. Unlike Text, it fails instead of truncating.
func (c *coder) path(s *string) {
	if !c.Reading && len(*s) > maxPath {
		c.Failf("a path is %d bytes long, and the limit is %d", len(*s), maxPath)
	}
	c.Text(s, maxPath)
}

// A jobTerms is the common part of a grant's parts that belong to one job.
type jobTerms struct {
	job   core.JobID
	terms core.Terms
}

func (c *coder) jobTerms(j *jobTerms) {
	x := c.Open(3)
	c.job(&j.job)
	c.terms(&j.terms)
	c.Close(x)
}

func (j *jobTerms) covers(p *core.Part) bool { return j.job == p.Job && equalTerms(&j.terms, &p.Terms) }

func equalTerms(a, b *core.Terms) bool {
	v, w := &a.Where, &b.Where
	return a.Name == b.Name && a.Kind == b.Kind && a.Idempotent == b.Idempotent && a.Keep == b.Keep && a.Durable == b.Durable &&
		a.Retries == b.Retries && a.CrashLimit == b.CrashLimit && a.Estimate == b.Estimate && a.Needs.Equal(&b.Needs) && a.Nice == b.Nice &&
		a.Root == b.Root && a.Hops == b.Hops && a.Child == b.Child && a.Sleep == b.Sleep && a.As == b.As && a.Yield == b.Yield && a.Spread == b.Spread && a.Every == b.Every && a.Gang == b.Gang && slices.Equal(a.Prefer, b.Prefer) && a.InBytes == b.InBytes && a.OutBytes == b.OutBytes && v.Local == w.Local && v.MaxRunning == w.MaxRunning &&
		slices.Equal(v.Require, w.Require) && slices.Equal(v.On, w.On) && slices.Equal(v.Avoid, w.Avoid) && equalDirs(v.Dir, w.Dir)
}

func equalDirs(a, b *core.Dir) bool { return a == b || a != nil && b != nil && *a == *b }

// parts codes the parts of a grant as two lists: the jobs with their terms, and the parts, which refer to their job by
// index. Terms are thus written once per job.
func (c *coder) parts(parts *[]core.Part) {
	var jobs []jobTerms
	if !c.Reading {
		for k := range *parts {
			p := &(*parts)[k]
			if !slices.ContainsFunc(jobs, func(j jobTerms) bool { return j.covers(p) }) {
				jobs = append(jobs, jobTerms{p.Job, p.Terms})
			}
		}
	}
	list(c, &jobs, maxParts, leastJob, (*coder).jobTerms)
	list(c, parts, maxParts, leastPart-leastPiece, func(c *coder, p *core.Part) {
		n := uint32(0)
		if !c.Reading {
			n = uint32(slices.IndexFunc(jobs, func(j jobTerms) bool { return j.covers(p) }))
		}
		// A part without Not and Anyway comes from a home node or middle of the first release. Such a home node decides
		// by itself after a report of each task that could not start, so the holder tries to start them all.
		later := 0
		switch {
		case p.Safe > 0:
			later = 4
		case p.Here:
			later = 3
		case len(p.Not) > 0 || !p.Anyway:
			later = 2
		}
		x := c.OpenLater(partFields, later)
		c.U32(&n)
		if c.Reading && c.Err == nil {
			if int(n) >= len(jobs) {
				c.Failf("a message refers to job %d, but lists only %d jobs", n, len(jobs))
				return
			}
			p.Job, p.Terms = jobs[n].job, jobs[n].terms
		}
		c.span(&p.Span)
		c.attempt(&p.Attempt)
		c.warrant(&p.Warrant)
		c.U32(&p.Lane)
		c.U8(&p.Depth)
		c.Bool(&p.Suspect)
		c.U8(&p.Fails)
		if x > 1 {
			list(c, &p.Not, maxPeers, 1, (*coder).peer)
			c.Bool(&p.Anyway)
			x -= 2
		} else if c.Reading {
			p.Anyway = true
		}
		if x > 0 {
			c.Bool(&p.Here)
			x--
		}
		if x > 0 {
			c.Duration(&p.Safe)
			x--
		}
		c.Close(x)
	})
}

func (c *coder) end(e *core.End) {
	x := c.Open(4)
	c.piece(&e.Piece)
	if c.U8((*uint8)(&e.Kind)); c.Reading && (e.Kind < core.EndReturned || e.Kind > core.EndStarted) {
		c.Failf("a task report has the unknown kind %d", e.Kind)
	}
	c.Text(&e.Refused, maxText)
	c.warrant(&e.Warrant)
	c.Close(x)
}

func (c *coder) exception(e *core.Exception) {
	x := c.Open(5)
	c.U64(&e.Index)
	c.U8((*uint8)(&e.State))
	c.I32(&e.Exit)
	c.Bool(&e.Smell)
	c.Text(&e.Reason, maxText)
	c.Close(x)
}

func (c *coder) outcome(o *core.Outcome) {
	x := c.Open(6)
	c.piece(&o.Piece)
	c.warrant(&o.Warrant)
	list(c, &o.Values, maxValues, 1, (*coder).value)
	if c.Reading && c.Err == nil && len(o.Values) > 0 && uint64(len(o.Values)) != o.Len() {
		c.Failf("a message has %d results for %d tasks", len(o.Values), o.Len())
	}
	list(c, &o.Exceptions, maxValues, leastExcept, (*coder).exception)
	c.Duration(&o.Ran)
	c.peer(&o.Host)
	c.Close(x)
}

// AppendTerms appends the terms of a job to b, encoded as in a grant. It fails if a string or list in them exceeds the
// limits of a grant.
func AppendTerms(b []byte, t *core.Terms) ([]byte, error) {
	var c coder
	c.Write(b)
	c.terms(t)
	return c.B, c.Err
}

// ParseTerms decodes the output of AppendTerms. Trailing bytes are an error.
func ParseTerms(b []byte) (t core.Terms, err error) {
	var c coder
	if err := c.open(b); err != nil {
		return t, err
	}
	if c.terms(&t); c.Err != nil {
		return t, &badRecord{c.Err}
	}
	return t, nil
}
