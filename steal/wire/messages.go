package wire

import (
	"reflect"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// Record tags. Tags below 64 are messages of package core. A tag must never be given a new meaning.
const (
	tagHello = iota + 1
	tagBeat
	tagPage
	tagReport
	tagStartAsk
	tagOffer
	tagWithdraw
	tagProof
	tagAck
	tagGrant
	tagDrop
	tagGone
	tagRecorded
	tagStartOK
	tagRecall
	tagRefused
	tagNoWork
	tagNews
	tagChallenge
	tagInvite
)

const (
	tagHeader = iota + 64
	tagBodies
	tagFetch
	tagMissing
	tagChunk
)

// A kind is how messages or records of one type are written and read.
type kind struct {
	tag  uint64
	typ  reflect.Type
	code func(c *coder, v any) any // writes v, or reads and returns a value
}

// A later is an optional field that was added to T after the first release. says reports whether the field is set;
// trailing fields that are not set are omitted.
type later[T any] struct {
	says func(*T) bool
	code func(*coder, *T)
}

// service returns the later field that carries a core.Service.
func service[T any](of func(*T) *core.Service) later[T] {
	return later[T]{func(m *T) bool { return *of(m) > 0 }, func(c *coder, m *T) { c.U32((*uint32)(of(m))) }}
}

// weight returns the later field that carries a core.Weight.
func weight[T any](of func(*T) *core.Weight) later[T] {
	return later[T]{func(m *T) bool { return *of(m) > 0 }, func(c *coder, m *T) { c.U32((*uint32)(of(m))) }}
}

// kindOf returns the kind for T. code handles the given number of required fields, and more lists the optional fields
// that follow them.
func kindOf[T any](tag uint64, fields int, code func(*coder, *T), more ...later[T]) kind {
	return kind{tag, reflect.TypeFor[T](), func(c *coder, v any) any {
		var m T
		later := 0
		if !c.Reading {
			m = v.(T)
			for k, f := range more {
				if f.says(&m) {
					later = k + 1
				}
			}
		}
		later = c.begin(tag, fields, later)
		code(c, &m)
		for _, f := range more[:min(later, len(more))] {
			f.code(c, &m)
		}
		c.Close(later - len(more))
		if c.Reading {
			return m
		}
		return nil
	}}
}

// byTag and byType find the kinds of all messages and records.
var (
	byTag  = make(map[uint64]*kind)
	byType = make(map[reflect.Type]*kind)
)

func init() {
	claims := func(c *coder, claims *[]core.Claim, more *bool) { c.claims(claims); c.Bool(more) }
	for _, k := range []kind{
		kindOf(tagHello, 2, func(c *coder, m *core.Hello) { claims(c, &m.Claims, &m.More) }),
		kindOf(tagBeat, 6, (*coder).beat, beatDescendants),
		kindOf(tagPage, 2, func(c *coder, m *core.Page) { claims(c, &m.Claims, &m.More) }),
		kindOf(tagReport, 2, (*coder).report),
		kindOf(tagStartAsk, 1, func(c *coder, m *core.StartAsk) { c.piece(&m.Piece) }),
		kindOf(tagOffer, 10, (*coder).offer, later[core.Offer]{
			func(m *core.Offer) bool { return len(m.Free) > 0 || m.Below > 0 },
			func(c *coder, m *core.Offer) { list(c, &m.Free, task.MaxNamed+1, 3, (*coder).need) },
		}, service(func(m *core.Offer) *core.Service { return &m.Below }), offerOccupants),
		kindOf(tagWithdraw, 1, func(c *coder, m *core.Withdraw) { c.U64(&m.N) }),
		kindOf(tagProof, 4, (*coder).proof),
		kindOf(tagAck, 3, (*coder).ack, service(func(m *core.Ack) *core.Service { return &m.Service }), ackJobs),
		kindOf(tagGrant, 6, (*coder).grant, service(func(m *core.Grant) *core.Service { return &m.Service }),
			weight(func(m *core.Grant) *core.Weight { return &m.Weight })),
		kindOf(tagDrop, 1, func(c *coder, m *core.Drop) { c.pieces(&m.Pieces) }),
		kindOf(tagGone, 1, func(c *coder, m *core.Gone) { c.pieces(&m.Pieces) }),
		kindOf(tagRecorded, 1, func(c *coder, m *core.Recorded) { c.pieces(&m.Pieces) }),
		kindOf(tagStartOK, 1, func(c *coder, m *core.StartOK) { c.piece(&m.Piece) }, later[core.StartOK]{
			func(m *core.StartOK) bool { return len(m.Hosts) > 0 }, // the nodes of a gang
			func(c *coder, m *core.StartOK) { list(c, &m.Hosts, maxGang, 1, (*coder).peer) },
		}),
		kindOf(tagRecall, 1, func(c *coder, m *core.Recall) { c.pieces(&m.Pieces) }),
		kindOf(tagRefused, 0, func(*coder, *core.Refused) {}),
		kindOf(tagNoWork, 3, (*coder).noWork, service(func(m *core.NoWork) *core.Service { return &m.Service }),
			weight(func(m *core.NoWork) *core.Weight { return &m.Weight })),
		kindOf(tagNews, 4, (*coder).news),
		kindOf(tagChallenge, 4, (*coder).challenge),
		kindOf(tagInvite, 1, func(c *coder, m *core.Invite) { c.Duration(&m.Surplus) }, service(func(m *core.Invite) *core.Service { return &m.Service }), inviteReclaim),

		kindOf(tagHeader, 3, (*coder).header),
		kindOf(tagBodies, 4, (*coder).bodies),
		kindOf(tagFetch, 6, (*coder).fetch),
		kindOf(tagMissing, 4, (*coder).missing),
		kindOf(tagChunk, 9, (*coder).chunk),
	} {
		byTag[k.tag], byType[k.typ] = &k, &k
	}
}

func (c *coder) beat(m *core.Beat) {
	c.U64(&m.N)
	c.U64(&m.Applied)
	c.U64(&m.Digest)
	c.Bool(&m.Full)
	c.claims(&m.Claims)
	c.Bool(&m.More)
}

func (c *coder) report(m *core.Report) {
	list(c, &m.Outcomes, maxReports, leastOutcome, (*coder).outcome)
	list(c, &m.Ends, maxReports, leastEnd, (*coder).end)
}

func (c *coder) offer(m *core.Offer) {
	c.U64(&m.N)
	c.Bool(&m.Standing)
	c.I32(&m.Cores)
	c.U32(&m.Tasks)
	c.Duration(&m.Time)
	c.I64(&m.Memory)
	list(c, &m.Kinds, maxLabels, 1, (*coder).taskKind)
	list(c, &m.Labels, maxLabels, 1, (*coder).name)
	list(c, &m.Functions, maxHashes, 1, (*coder).U32)
	c.Duration(&m.Waiting)
}

// maxGang bounds the nodes in a StartOK.
const maxGang = 1024

func (c *coder) need(n *task.Need) {
	x := c.Open(2)
	c.name(&n.Name)
	c.I64((*int64)(&n.Amount))
	c.Close(x)
}

func (c *coder) proof(m *core.Proof) {
	c.job(&m.Job)
	c.Fixed(m.MAC[:])
	c.Text(&m.Refused, maxText)
}

func (c *coder) ack(m *core.Ack) {
	c.U64(&m.Beat)
	c.lanes(&m.Lanes)
	c.Bool(&m.Sync)
}

func (c *coder) grant(m *core.Grant) {
	c.U64(&m.N)
	c.U64(&m.Offer)
	c.parts(&m.Parts) // two fields: jobs and parts
	c.lanes(&m.Lanes)
	c.Duration(&m.Rest)
}

func (c *coder) noWork(m *core.NoWork) {
	c.U64(&m.Offer)
	c.Text(&m.Reason, maxText)
	list(c, &m.Ask, maxPeers, 1, (*coder).peer)
}

func (c *coder) news(m *core.News) {
	c.peer(&m.Source)
	c.U64(&m.Event)
	c.U8(&m.Hops)
	c.Duration(&m.Rest)
}

func (c *coder) challenge(m *core.Challenge) {
	c.job(&m.Job)
	c.path(&m.Path)
	c.name(&m.File)
}
