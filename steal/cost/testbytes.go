package cost

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file limits the bytes that a Race spends on tests: probes, trials, and calls that are expected to be late. A link that is
// known to be too slow for an input gets a small sample instead, and the input only once a sample suggests that the link has
// recovered. A sample never changes an estimate, because jitter and the burst allowance of a traffic shaper can make it look fast.
// Samples cannot measure more than about 50 Mbit/s, so on faster links only the budget applies.
//
// The budget is a leaky bucket that a single test may overdraw, so an input of any size is tried eventually.

const (
	// LinkSampleBytes is the size of a sample. It fits into the initial congestion window of a connection.
	LinkSampleBytes      = 12 << 10
	linkSampleInterval   = time.Second
	linkSampleResolution = 2 * time.Millisecond // the part of a sample's time that may be due to scheduling

	testLinkShare = 0.05        // the share of a link's rate that tests may use
	testBurst     = time.Minute // for how long they can save up that share

	meteredTestRate  = 1000 // bytes per second for tests on a metered link, which is 86 MB a day
	meteredTestBurst = 20 * time.Minute
)

// A linkTests holds the state of the tests on one link.
type linkTests struct {
	paidUntil    time.Duration // the time at which the budget is full again
	nextSampleAt time.Duration
	sampledPace  float64 // nanoseconds per byte in the last sample; 0 if an input has been sent since
}

// LearnLinkSample records the time that the sample which Race.LinkToSample has asked for took to reach the peer.
func (m *Model) LearnLinkSample(peer string, took time.Duration) {
	if p := m.findPeer(peer); p != nil {
		p.tests.sampledPace = float64(max(1, took-linkSampleResolution)) / LinkSampleBytes
	}
}

// meteredEnd returns the end of the link to p that pays for its bytes, or nil. All links of a metered node share its budget.
func (m *Model) meteredEnd(p *peerStats) *peerStats {
	if m.selfSlot >= 0 && slices.Contains(m.peers[m.selfSlot].Labels, task.MeteredLabel) {
		return &m.peers[m.selfSlot]
	}
	if slices.Contains(p.Labels, task.MeteredLabel) {
		return p
	}
	return nil
}

// testBudget returns the budget for the tests of p, the time in which it earns a byte, and for how long it can save up.
func (m *Model) testBudget(p *peerStats) (budget *linkTests, nanosPerByte float64, burst time.Duration) {
	if payer := m.meteredEnd(p); payer != nil {
		return &payer.tests, float64(time.Second) / meteredTestRate, meteredTestBurst
	}
	return &p.tests, p.uploadPace() / testLinkShare, testBurst
}

// isCostlyToTry reports whether a call that is expected to be late on p counts as a test. On a free link that is fast enough it
// does not, because the input may be an easy one.
func (s *peerSearch) isCostlyToTry(p *peerStats) bool {
	return s.model.meteredEnd(p) != nil || p.upload.isMeasured() && p.uploadTime(s.ask.In).optimisticMean() > float64(s.ask.Deadline)
}

// mayDuplicate reports whether p may get a probe or a trial beside chosen. Outside a Race, a test is the caller's own call.
func (s *peerSearch) mayDuplicate(p *peerStats, chosen *Estimate) bool {
	limit := chosen.cost().Mean
	if s.ask.Deadline > 0 {
		limit = min(limit, float64(s.ask.Deadline))
	}
	return !s.profile.isRace || s.mayTest(p, limit)
}

// mayTest reports whether the input may be sent to p as a test. limit is the time in nanoseconds after which an answer is of no
// use. If the link is too slow for that, mayTest may ask for a sample instead.
func (s *peerSearch) mayTest(p *peerStats, limit float64) bool {
	if p.Self {
		return true
	}
	if budget, _, burst := s.model.testBudget(p); budget.paidUntil-s.now > burst {
		return false
	}
	if !p.isLinkTooSlow(s.ask.In, limit) {
		return true
	}
	if s.linkToSample == "" && s.now >= p.tests.nextSampleAt {
		s.linkToSample, p.tests.nextSampleAt = p.ID, s.now+linkSampleInterval
		s.payForBytes(p, LinkSampleBytes)
	}
	return false
}

// isLinkTooSlow reports whether an input that is larger than a sample is known to need more than limit nanoseconds to reach p.
func (p *peerStats) isLinkTooSlow(bytes int64, limit float64) bool {
	upload := p.uploadTime(bytes)
	if bytes <= LinkSampleBytes || !p.upload.isMeasured() || upload.optimisticMean() <= limit {
		return false
	}
	sampled, known := p.tests.sampledPace, p.uploadPace()
	mayHaveRecovered := sampled*slowUploadFactor <= known || upload.Mean-float64(bytes)*(known-sampled) <= limit
	return sampled == 0 || !mayHaveRecovered
}

// payForBytes charges a test of p to its budget.
func (s *peerSearch) payForBytes(p *peerStats, bytes int64) {
	if p.Self {
		return
	}
	budget, nanosPerByte, _ := s.model.testBudget(p)
	budget.paidUntil = max(budget.paidUntil, s.now) + toDuration(float64(bytes)*nanosPerByte)
	p.tests.sampledPace = 0
}
