package core

// Limits on unsolicited grants. A home node may send a second attempt to any peer (hedge.go), so grants that answer no
// offer are accepted, but a grantor must not be able to fill this node's memory with them.
const (
	// maxUnasked limits the unsolicited tasks from one grantor that may wait on this node. Hedges are single tasks for
	// peers that have nothing else to do.
	maxUnasked = 64
)

const reasonUnasked = "the node was sent more tasks than it asked for"

// tooMuch reports whether p is unsolicited and would exceed maxUnasked.
func (c *Core) tooMuch(u *uplink, p *Part, unasked bool) bool {
	return unasked && u.unasked()+p.Len() > maxUnasked
}

// unasked returns the number of unsolicited tasks held from u that have not started.
func (u *uplink) unasked() (n uint64) {
	for _, h := range u.order {
		for _, q := range h.waiting() {
			if q.unasked {
				n += q.Len()
			}
		}
	}
	return n
}
