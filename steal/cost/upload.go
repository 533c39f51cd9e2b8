package cost

import (
	"math"
	"time"
)

// This file estimates how long the argument of a call takes to reach a peer. The peer measures the arguments as they
// arrive, including those of calls that are cancelled on the way, and reports its measurements.
//
// Arguments of very different sizes travel on separate streams, so a call waits only for earlier calls of its own size
// class. The classes still share the link, but the measured rate includes that.

const (
	// SmallInputBytes is the size of the largest input that travels with its grant. A peer has to fetch larger inputs.
	SmallInputBytes = 32 << 10

	sizeClassCount = 5
	sizeClassRatio = 4 // the ratio between the lower limits of consecutive size classes

	// uploadHalfLife is the duration of transfers after which earlier measurements count half. It is short, because
	// the rate of a radio link can change tenfold from one second to the next.
	uploadHalfLife = 100 * time.Millisecond
	// uploadPriorBytes is the weight of the assumed rate, which keeps a few late packets from condemning a link.
	uploadPriorBytes = 8 << 10
	// slowUploadFactor is how many times slower than assumed a link must be to get probes.
	slowUploadFactor = 2
	// uploadProbeShare is the share of a slow link's time that probes may take while smaller calls use the link.
	uploadProbeShare = 0.02
)

// SizeClass returns the number of an input's size class, and the size of the smallest input in that class.
func SizeClass(bytes int64) (class int, smallest int64) {
	for limit := int64(SmallInputBytes); bytes > limit && class < sizeClassCount-1; limit *= sizeClassRatio {
		class, smallest = class+1, limit+1
	}
	return class, smallest
}

// uploadStats describes the link from this node to a peer.
type uploadStats struct {
	bytes, nanos float64 // the discounted sums of the measurements
	queues       [sizeClassCount]uploadQueue
}

// An uploadQueue tracks the inputs of one size class that are on their way to a peer.
type uploadQueue struct {
	unanswered float64 // the bytes of all calls in flight
	unsent     float64 // the bytes that had probably not been sent at updatedAt
	updatedAt  time.Duration
}

// LearnUpload records that a peer has received bytes from this node in the given time.
func (m *Model) LearnUpload(peer string, bytes int64, took time.Duration) {
	p := m.findPeer(peer)
	if p == nil || bytes <= 0 || took < 0 {
		return
	}
	u := &p.upload
	if !u.isMeasured() {
		u.bytes, u.nanos = uploadPriorBytes, uploadPriorBytes*p.nanosPerByte
	}
	// A transfer that was much faster than expected says as much as one that was much slower.
	weight := max(float64(took), float64(bytes)*p.uploadPace())
	keep := math.Exp2(-weight / float64(uploadHalfLife))
	u.bytes, u.nanos = keep*u.bytes+float64(bytes), keep*u.nanos+float64(max(took, 1))
}

func (u *uploadStats) isMeasured() bool { return u.bytes > 0 }

// limitPace records that an upload has taken no longer than nanos. A peer cannot measure an input that arrives all at
// once, so this is how small calls show that a link has become very fast.
func (u *uploadStats) limitPace(bytes int64, nanos float64) {
	if bytes > 0 && nanos > 0 {
		u.nanos = min(u.nanos, u.bytes*nanos/float64(bytes))
	}
}

// uploadPace returns the time that a byte needs to reach the peer, in nanoseconds.
func (p *peerStats) uploadPace() float64 {
	if !p.upload.isMeasured() {
		return p.nanosPerByte
	}
	return p.upload.nanos / p.upload.bytes
}

// hasSlowUpload reports whether the link was slow when it was last used, so that it may be faster by now.
func (p *peerStats) hasSlowUpload() bool { return p.uploadPace() > slowUploadFactor*p.nanosPerByte }

// isLinkBound reports whether a large input is known to need the link for longer than run, which is in nanoseconds.
func (p *peerStats) isLinkBound(bytes int64, run float64) bool {
	return !p.Self && bytes > SmallInputBytes && p.upload.isMeasured() && float64(bytes)*p.uploadPace() > run
}

// needsUploadProbe reports whether an input should test a slow link, because no input of its size class has used the link
// for long. Smaller calls keep the peer in use, but cannot show how fast its link has become.
func (p *peerStats) needsUploadProbe(now time.Duration, bytes int64) bool {
	class, _ := SizeClass(bytes)
	unusedFor := now - p.upload.queues[class].updatedAt
	return p.hasSlowUpload() && unusedFor > maxProbeInterval && float64(unusedFor)*uploadProbeShare > float64(bytes)*p.uploadPace()
}

// uploadTime returns the time that an input needs to reach the peer over an idle link.
func (p *peerStats) uploadTime(bytes int64) Dist {
	if !p.upload.isMeasured() {
		return p.transferTime(float64(bytes))
	}
	d := p.transferTime(0).Add(uncertainDist(float64(bytes)*p.uploadPace(), measuredUploadStdDev))
	if bytes > SmallInputBytes {
		d = d.Add(uncertainDist(float64(p.RTT), measuredRTTStdDev))
	}
	return d
}

// uploadWait returns how long an input has to wait for the inputs that are queued on the link, in nanoseconds.
func (p *peerStats) uploadWait(now time.Duration, bytes int64) float64 {
	if p.Self || p.backlog.calls == 0 {
		return 0
	}
	class, _ := SizeClass(bytes)
	pace := p.uploadPace()
	return p.upload.queues[class].unsentAt(now, pace) * pace
}

func (q *uploadQueue) unsentAt(now time.Duration, pace float64) float64 {
	sent := max(0, float64(now-q.updatedAt)) / pace
	return max(0, min(q.unsent-sent, q.unanswered))
}

// beginUpload adds an input to the link's queue.
func (p *peerStats) beginUpload(now time.Duration, bytes int64) {
	class, _ := SizeClass(bytes)
	q := &p.upload.queues[class]
	q.unsent, q.updatedAt = q.unsentAt(now, p.uploadPace())+float64(bytes), now
	q.unanswered += float64(bytes)
}

// endUpload records that a call has ended, so that its input is no longer on the link.
func (p *peerStats) endUpload(bytes int64) {
	class, _ := SizeClass(bytes)
	p.upload.queues[class].unanswered -= float64(bytes)
}

// The rest of this file predicts how long a call waits for its grant.
//
// A peer gets calls only in answer to an offer, and makes its next offer when the grant arrives. Calls in quick succession
// therefore travel in batches, one round trip apart. The peer needs a further round trip to fetch the inputs that do not
// fit into the grant.

// A grant is a batch of calls that is assumed to leave for a peer at one time.
type grant struct {
	at    time.Duration
	bytes int64 // the total size of the small inputs
}

// nextGrant returns the grant that would carry a new call, including that call's input.
func (p *peerStats) nextGrant(now time.Duration, bytes int64) grant {
	next := p.lastGrant
	switch {
	case p.backlog.calls == 0:
		next = grant{at: now}
	case now > next.at:
		next = grant{at: max(now, next.at+p.RTT)}
	}
	if bytes <= SmallInputBytes {
		next.bytes += bytes
	}
	return next
}

// grantWait returns how much later a call reaches p than it would without the calls before it, in nanoseconds.
func (p *peerStats) grantWait(now time.Duration, bytes int64) float64 {
	if p.Self {
		return 0
	}
	next := p.nextGrant(now, bytes)
	wait := next.at - now
	if bytes <= SmallInputBytes && next.bytes > SmallInputBytes { // uploadTime includes the fetch of a large input
		wait += p.RTT
	}
	return float64(wait)
}
