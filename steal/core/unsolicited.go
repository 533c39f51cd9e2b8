package core

// Limits on unsolicited grants. A home node may send a second attempt to any peer (hedge.go), so grants that answer no
// offer are accepted, but a grantor must not be able to fill this node's memory with them.
const (
	// maxUnsolicitedTasks limits the tasks that one grantor has sent without an offer and that may wait on this node.
	// Second attempts at slow tasks come as single tasks for peers that have nothing else to do.
	maxUnsolicitedTasks = 64
)

// exceedsUnsolicitedLimit reports whether p was granted without an offer and would exceed maxUnsolicitedTasks.
func (c *Core) exceedsUnsolicitedLimit(u *uplink, p *Part, unasked bool) bool {
	return unasked && u.unsolicitedTasks()+p.Len() > maxUnsolicitedTasks
}

// unsolicitedTasks returns the number of tasks that u's grantor has sent without an offer and that have not started.
func (u *uplink) unsolicitedTasks() (n uint64) {
	for _, h := range u.jobList {
		for _, q := range h.unstartedSlots() {
			if q.unsolicited {
				n += q.Len()
			}
		}
	}
	return n
}
