package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/gossip/transport"
)

// Serf carries a member's tags as a byte 0xFF and a msgpack map. Ours has one entry, under
// tagName, in the spelling of Serf's encoder. Any other form is refused, by a comparison byte for byte,
// before Serf decodes it.
const tagName = "t"

// metaPrefix is what comes before the tag's length: the mark, a map of one, its key, and the
// type of a text of up to 64 KiB.
var metaPrefix = []byte{0xff, 0x81, 0xa0 | byte(len(tagName)), tagName[0], 0xda}

// errMalformedMeta is returned for tags of another form.
var errMalformedMeta = errors.New("the other node's membership message is malformed")

// tagOf reads the tag out of memberlist's metadata of a member.
func tagOf(meta []byte) (core.Tag, error) {
	rest, ok := bytes.CutPrefix(meta, metaPrefix)
	if !ok || len(rest) < 2 || int(rest[0])<<8|int(rest[1]) != len(rest)-2 {
		return core.Tag{}, errMalformedMeta
	}
	return core.DecodeTag(rest[2:])
}

// serfTags returns Serf's tags for this node. Serf owns the map from then on.
func serfTags(t core.Tag) map[string]string {
	return map[string]string{tagName: string(t.Encode())}
}

// A verified entry is the last accepted announcement of a member.
type verifiedTag struct {
	id          peer.ID
	meta        []byte
	tag         core.Tag
	forgottenAt time.Time // when Serf forgot the member; zero while it has it
}

const (
	// maxCachedRefusals is how many refused tags are remembered, so that a forgery that
	// circulates is verified once.
	maxCachedRefusals = 256
	// refusalLogInterval is how often refusals are logged.
	refusalLogInterval = time.Minute
)

// tagVerifier decides, for memberlist, which members may be alive and with which tags. It is called for
// every mention of every member, under memberlist's lock.
type tagVerifier struct {
	log        *slog.Logger
	isExpelled func(peer.ID) bool // safe for concurrent use

	mu           sync.Mutex
	byName       map[string]*verifiedTag // at most transport.MaxMembers
	refusalCache map[string]error        // by name and meta; at most maxCachedRefusals
	refusalCount uint64                  // refusals
	verifyCount  uint64                  // verified signatures
	own          ownTag
	lastLogged   time.Time
}

func newTagVerifier(log *slog.Logger, self peer.ID, expelled func(peer.ID) bool) *tagVerifier {
	return &tagVerifier{log: log, isExpelled: expelled, own: newOwnTag(self), byName: make(map[string]*verifiedTag), refusalCache: make(map[string]error)}
}

// NotifyAlive is called by memberlist before it accepts a member as alive. An error refuses it.
func (t *tagVerifier) NotifyAlive(n *memberlist.Node) error {
	if id, err := transport.PeerOf(n.Name); err == nil && t.isExpelled(id) {
		return identity.ErrExpelled // as long as others mention it
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	err := t.check(n)
	if err == nil {
		return nil
	}
	t.refusalCount++
	// After a restart, other members pass on the tag of the previous start until they hear of the new one. That is harmless,
	// so an older tag is logged only when the member presents it itself (see newerKnownTag).
	if _, older := errors.AsType[*core.RollbackError](err); !older {
		t.logRefusal(n.Name, err)
	}
	return err
}

// logRefusal logs a refused announcement, unless one was logged recently. t.mu must be held.
func (t *tagVerifier) logRefusal(name string, err error) {
	if now := time.Now(); t.lastLogged.IsZero() || now.Sub(t.lastLogged) >= refusalLogInterval {
		t.lastLogged = now
		t.log.Warn("refused a membership message about a node, so that node is not added to or updated in the member list", "member", name, "error", err, "refused", t.refusalCount)
	}
}

func (t *tagVerifier) check(n *memberlist.Node) error {
	v := t.byName[n.Name]
	if v == nil {
		id, err := transport.PeerOf(n.Name)
		if err != nil {
			return err
		}
		v = &verifiedTag{id: id}
	}
	if err := checkAddress(v.id, n); err != nil {
		return err
	}
	if n.Name == t.own.name {
		return t.checkOwn(n.Meta)
	}
	if v.meta != nil && bytes.Equal(v.meta, n.Meta) {
		v.forgottenAt = time.Time{}
		return nil
	}
	key := n.Name + "\x00" + string(n.Meta)
	if err := t.refusalCache[key]; err != nil {
		return err
	}
	tag, err := t.verify(v, n.Meta)
	if err != nil {
		if len(t.refusalCache) >= maxCachedRefusals {
			clear(t.refusalCache)
		}
		t.refusalCache[key] = err
		return err
	}
	if v.meta == nil {
		if err := t.evictIfFull(); err != nil {
			return err
		}
		t.byName[n.Name] = v
	}
	v.meta, v.tag, v.forgottenAt = bytes.Clone(n.Meta), tag, time.Time{}
	return nil
}

// checkAddress requires the address that follows from the name, and this node's versions of the
// protocols: one member with other versions would make memberlist
// refuse every exchange that mentions it.
func checkAddress(id peer.ID, n *memberlist.Node) error {
	if n.Port != transport.Port || !n.Addr.Equal(transport.IP(id)) {
		return errors.New("the other node's membership message is invalid: its address is not the one that filch derives from the node's ID")
	}
	if n.PMin > memberlistVersion || n.PMax < memberlistVersion || n.PCur != memberlistVersion ||
		n.DMin > serfVersion || n.DMax < serfVersion || n.DCur != serfVersion {
		return fmt.Errorf("the other node uses incompatible protocol versions: it has memberlist %d and Serf %d, but this node has memberlist %d and Serf %d",
			n.PCur, n.DCur, memberlistVersion, serfVersion)
	}
	return nil
}

// verify checks tags that differ from the last accepted ones.
func (t *tagVerifier) verify(v *verifiedTag, meta []byte) (core.Tag, error) {
	tag, err := tagOf(meta)
	if err != nil {
		return tag, err
	}
	if v.meta != nil {
		if err := core.Follow(v.tag, tag); err != nil {
			return tag, err
		}
	}
	t.verifyCount++
	if !identity.VerifySignature(v.id, tag.Signed(core.ID(v.id)), tag.Signature[:]) {
		return tag, errors.New("the other node's membership message has an invalid signature")
	}
	return tag, nil
}

// evictIfFull drops the member that was forgotten longest ago, if there are too many.
func (t *tagVerifier) evictIfFull() error {
	if len(t.byName) < transport.MaxMembers {
		return nil
	}
	oldest := ""
	for name, v := range t.byName {
		if !v.forgottenAt.IsZero() && (oldest == "" || v.forgottenAt.Before(t.byName[oldest].forgottenAt)) {
			oldest = name
		}
	}
	if oldest == "" {
		return fmt.Errorf("the cluster already has %d nodes, which is the limit", len(t.byName))
	}
	delete(t.byName, oldest)
	return nil
}

// markForgotten records that Serf has forgotten a member. Its last announcement is kept while
// there is room, so that an older one is still refused.
func (t *tagVerifier) markForgotten(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v := t.byName[name]; v != nil {
		v.forgottenAt = time.Now()
	}
}

func (t *tagVerifier) counts() (refused, verified uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.refusalCount, t.verifyCount
}

// Claims of other members about this node are judged differently from claims about each
// other. A node that restarts before the others have missed it is still
// the previous one to all of them, with its old record. It finds that out when they mention it, and
// memberlist then announces the new record above the old one. So this node's old tags have to be
// accepted. A later one than its own is from a start that its disk does not remember, or
// from another node with its identity.

// ownTag is the state of this node's own tags. Its fields are under tags.mu.
type ownTag struct {
	id               peer.ID
	name             string
	current          core.Tag      // as announced, or about to be
	lastVerifiedMeta string        // the last other one with this node's valid signature
	conflicts        chan core.Tag // one that is not before now; more are dropped while it is queued
}

func newOwnTag(id peer.ID) ownTag {
	return ownTag{id: id, name: id.String(), conflicts: make(chan core.Tag, 1)}
}

// setOwnTag records the tag that this node announces from now on.
func (t *tagVerifier) setOwnTag(tag core.Tag) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.own.current = tag
}

// checkTagRollback checks tags for which memberlist does not call the delegate, or too late: this node's
// own in the state of other members that have it as gone, and those that a member announces
// as its own. If they are older than known ones, the member has lost its count of starts;
// all would refuse it without its notice.
func (c *Cluster) checkTagRollback(p transport.Passing) {
	switch {
	case p.Meta == "":
	case p.Node == c.id.String():
		c.tagVerifier.mu.Lock()
		_ = c.tagVerifier.checkOwn([]byte(p.Meta)) // a forged tag has no consequence
		c.tagVerifier.mu.Unlock()
	case p.Itself && p.Kind == transport.Alive && c.isRunning():
		to, known, ok := c.tagVerifier.newerKnownTag(p.Node, []byte(p.Meta))
		if !ok {
			return
		}
		c.spawn(func() {
			if err := c.transport.Remind(to, known, protocolVersions); err != nil {
				c.log.Debug("cannot send a node its earlier announcement", "member", p.Node, "error", err)
			}
		})
	}
}

// newerKnownTag checks the tags that a member presents as its own. If they must not follow the known tags, it logs the
// refusal and returns the known tags.
func (t *tagVerifier) newerKnownTag(name string, meta []byte) (id peer.ID, known []byte, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.byName[name]
	if v == nil || v.meta == nil || bytes.Equal(v.meta, meta) {
		return "", nil, false
	}
	tag, err := tagOf(meta)
	if err != nil {
		return "", nil, false
	}
	if err = core.Follow(v.tag, tag); err == nil {
		return "", nil, false
	}
	t.logRefusal(name, err)
	return v.id, bytes.Clone(v.meta), true
}

// checkOwn returns why these are not tags of this node; nil makes memberlist compare them
// with its announcement.
func (t *tagVerifier) checkOwn(meta []byte) error {
	tag, err := tagOf(meta)
	if err != nil {
		return err
	}
	o := &t.own
	if tag == o.current || string(meta) == o.lastVerifiedMeta && core.Follow(tag, o.current) == nil {
		return nil
	}
	t.verifyCount++
	if !identity.VerifySignature(o.id, tag.Signed(core.ID(o.id)), tag.Signature[:]) {
		return errors.New("a peer sent a membership message that claims to come from this node, but has an invalid signature")
	}
	o.lastVerifiedMeta = string(meta)
	if core.Follow(tag, o.current) != nil {
		select {
		case o.conflicts <- tag:
		default:
		}
	}
	return nil
}

// Members that remember a later start of this node are right once, when its disk was
// restored from a backup; maybe twice, where they remember different ones. If it goes on,
// another node runs with this one's identity, most likely from a copy of its data directory.
// The one that has been running for less time ends. The other one stays, however often the copy returns.
//
// Each of them learns the other's age from its incarnations: a node raises its own above the one
// that it saw by 1 and its [seniority]. Released nodes raise by 1, and so count as young.
const (
	maxRaises     = 3
	raiseCountTTL = 10 * time.Minute
	// tieBreakRange is the range of the random number of further raises after which a node ends where both have one age.
	tieBreakRange = 4
	// minSeniorityAge is the age at which seniority begins to grow, by seniorityStep with each doubling of the age.
	minSeniorityAge = 10 * time.Second
	seniorityStep   = 4
)

// seniority returns a small number that grows with the age of a node: 86 after a year.
func seniority(age time.Duration) uint64 {
	return uint64(seniorityStep * math.Log2(max(1, age.Seconds()/minSeniorityAge.Seconds())))
}

// ErrTwice is returned when another node runs with the identity of this one, and has been running for longer.
var ErrTwice = errors.New("another node with the same identity is already running")

// duplicateMustExit reports whether this node is the one of two with its identity that ends, after it has raised its incarnation some
// times in a row. lucky is the node's random number below luck.
func duplicateMustExit(raises int, own, other uint64, lucky int) bool {
	if own == other {
		return raises > maxRaises+lucky
	}
	return raises > maxRaises && own < other
}

// countRaise counts a raise above what members remember, and returns the node's seniority and whether it must end. It is called by one
// goroutine at a time.
func (c *Cluster) countRaise(now time.Time, above uint64) (own uint64, ends bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.incarnationRaises.lastRaiseAt) > raiseCountTTL {
		c.incarnationRaises.count = 0
	}
	c.incarnationRaises.lastRaiseAt = now
	c.incarnationRaises.count++
	own = seniority(now.Sub(c.startedAt))
	other := uint64(0)
	if announced, _ := c.machine.Own(); above > announced.Incarnation {
		other = above - announced.Incarnation - 1
	}
	return own, duplicateMustExit(c.incarnationRaises.count, own, other, c.incarnationRaises.tieBreak)
}

// raiseHistory counts the raises of this node's incarnation above those that others remember.
type raiseHistory struct {
	count       int
	tieBreak    int // see duplicateMustExit
	lastRaiseAt time.Time
}

// raiseIncarnation makes this node announce itself above the incarnation that members remember.
func (c *Cluster) raiseIncarnation(above uint64) {
	own, ends := c.countRaise(time.Now(), above)
	if ends {
		select {
		case c.fatalErr <- ErrTwice:
		default:
		}
		return
	}
	next := above + own + 1
	if c.cfg.RaiseIncarnation != nil {
		n, err := c.cfg.RaiseIncarnation(above + own)
		if err != nil {
			c.log.Error("the restart count in this node's data directory is out of date (other nodes remember a later start of this node), and the corrected count could not be saved",
				"incarnation", above, "error", err)
			return
		}
		next = n
	}
	c.log.Warn("the restart count in this node's data directory is out of date (other nodes remember a later start of this node): was the directory restored from a backup, or is another node running with a copy of it?",
		"incarnation", above, "now", next)
	c.step(core.IncarnationRaised{Incarnation: next})
}
