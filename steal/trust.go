package steal

import (
	"context"
	"slices"

	"github.com/filchsched/filch/steal/core"
)

// This file keeps restricted members away from the descriptions and outputs of other nodes' tasks, which the core never sees.

// SetTrust replaces the list of trusted members. It applies to all messages that arrive afterwards, and may be called before
// Run. It must not be called concurrently with itself.
func (d *Driver) SetTrust(list core.Trust) {
	if list.HasList || d.trust.Load().HasList {
		d.trust.Store(&list)
		d.mailbox.put(mail{event: list})
	}
}

// withoutForeignJobs returns the elements of a grantor's message that it may speak for. It does not change all.
func withoutForeignJobs[T any](d *Driver, from core.PeerID, all []T, jobOf func(T) core.JobID) []T {
	trust := d.trust.Load()
	if !trust.Restricts(from) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(element T) bool { return !trust.MaySpeakFor(from, jobOf(element)) })
}

// ownOutcomes returns the outcomes for which the peer may deliver outputs.
func (v *dataServer) ownOutcomes(all []core.Outcome) (own []core.Outcome, err error) {
	if !v.driver.trust.Load().Restricts(v.from) {
		return all, nil
	}
	err = v.driver.Ask(context.Background(), func(c *core.Core) {
		own = slices.DeleteFunc(slices.Clone(all), func(o core.Outcome) bool { return !c.MayReport(v.from, &o) })
	})
	return own, err
}
