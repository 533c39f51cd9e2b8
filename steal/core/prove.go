package core

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
)

// This file verifies shared directories. A job that runs in its home node's working directory is granted only to peers
// that see the same directory. Before the first grant over a channel, the grantor challenges the peer to prove that it
// can read a file in that directory. The file contains a secret, which the job's terms also carry.

// A dirProof is the state of a challenge to a peer to prove that it sees a job's directory. It is valid for one
// connection.
type dirProof struct {
	job          JobID
	dir          *Dir
	state        proofState
	deadline     time.Duration // when the challenge times out, or the refusal expires
	lastUsedAt   time.Duration // when a grant last relied on the verified proof
	refusalCount uint          // how many times in a row the peer has failed to prove that it sees the directory
	reason       cause.Cause   // why the peer's last proof failed
}

type proofState uint8

const (
	proofPending proofState = iota + 1
	proofVerified
	proofRefused
)

const (
	// maxProofsPerPeer is the most jobs per peer with a directory proof; further jobs wait until a proof becomes idle.
	maxProofsPerPeer = 64
	// maxPendingChallenges is the most unanswered directory challenges per peer; further challenges are refused.
	maxPendingChallenges = 16
	proofTimeout         = 5 * time.Second // how long a peer has to answer a directory challenge
	// proofRetryDelay is the delay before a failed directory challenge is repeated, doubled each time.
	proofRetryDelay      = time.Second
	maxProofBackoffShift = 6   // the most times that proofRetryDelay is doubled
	maxProofReasonLen    = 200 // the bytes that are retained of a peer's reason for a failed proof
)

// checkDirProof returns the reason why the job's directory prevents a grant to the peer, or cause.None if it does not.
// It sends a challenge if one is due.
func (d *downlink) checkDirProof(id JobID, t *Terms) cause.Cause {
	dir := t.Where.Dir
	if dir == nil {
		return cause.None
	}
	p, asked := d.ensureProof(d.now, id, dir)
	if p == nil {
		d.serveOffersAt(d.now + proofRetryDelay)
		return cause.ProofPending
	}
	switch {
	case p.state == proofVerified:
		p.lastUsedAt = d.now
		return cause.None
	case p.state == proofRefused && d.now < p.deadline:
		d.serveOffersAt(p.deadline)
		return cause.NoDir.With(p.reason.String())
	case p.state == proofPending && d.now < p.deadline:
		d.serveOffersAt(p.deadline)
		return cause.ProofPending
	case p.state == proofPending:
		p.markRefused(d.stepContext, cause.NoAnswer)
		return cause.NoDir.With(p.reason.String())
	case asked >= maxPendingChallenges:
		d.serveOffersAt(d.now + proofRetryDelay) // check again later, or as soon as a challenge is answered
		return cause.ProofPending
	}
	p.state, p.deadline = proofPending, d.now+proofTimeout
	d.send(Challenge{Job: id, Path: dir.Path, File: dir.File})
	d.serveOffersAt(p.deadline)
	return cause.ProofPending
}

// ensureProof returns the peer's dirProof for a job, adding one if necessary, and the number of outstanding challenges.
// A pending or recently refused challenge for another job with the same home node and directory counts for this job
// too.
//
// p is nil if there is no room for another proof. Proofs that are pending, recently refused or in use are never
// evicted; otherwise a home node with more than maxProofsPerPeer jobs would cycle through challenges forever.
func (d *downlink) ensureProof(now time.Duration, id JobID, dir *Dir) (p *dirProof, asked int) {
	mine, alike, idle := -1, -1, -1
	for k := range d.dirProofs {
		o := &d.dirProofs[k]
		waits := now < o.deadline && o.state != proofVerified
		if waits && o.state == proofPending {
			asked++
		}
		switch {
		case o.job == id:
			mine = k
		case waits && o.job.Home == id.Home && o.dir.Path == dir.Path:
			alike = k
		case idle < 0 && o.isEvictable(now):
			idle = k
		}
	}
	switch {
	case mine >= 0:
		return &d.dirProofs[mine], asked
	case alike >= 0:
		return &d.dirProofs[alike], asked
	case asked >= maxPendingChallenges || len(d.dirProofs) >= maxProofsPerPeer && idle < 0:
		return nil, asked
	case len(d.dirProofs) >= maxProofsPerPeer:
		d.dirProofs = slices.Delete(d.dirProofs, idle, idle+1)
	}
	d.dirProofs = append(d.dirProofs, dirProof{job: id, dir: dir})
	return &d.dirProofs[len(d.dirProofs)-1], asked
}

// isEvictable reports whether the directory proof may be evicted in favour of another job's proof.
func (p *dirProof) isEvictable(now time.Duration) bool {
	if p.state == proofVerified {
		return now >= p.lastUsedAt+proofTimeout
	}
	return now >= p.deadline
}

// dropSpentProofs makes room for new challenges by dropping the oldest verified proofs of jobs that have no task left
// to grant. A job of one task uses its proof only once. If such proofs stayed until they became idle, a peer would get
// at most maxProofsPerPeer jobs in each proofTimeout.
func (d *downlink) dropSpentProofs(c *Core) {
	excess := len(d.dirProofs) + maxPendingChallenges - maxProofsPerPeer
	d.dirProofs = slices.DeleteFunc(d.dirProofs, func(p dirProof) bool {
		if excess <= 0 || p.state != proofVerified || p.hasWaitingTasks(c) {
			return false
		}
		excess--
		return true
	})
}

// hasWaitingTasks reports whether this node has unstarted tasks of the proof's job, as its home node or as a holder.
func (p *dirProof) hasWaitingTasks(c *Core) bool {
	if j := c.jobs[p.job]; j != nil {
		return j.queue.Len() > 0 || j.needsOtherNode.Len() > 0
	}
	return slices.ContainsFunc(c.activeUplinks, func(u *uplink) bool {
		h := u.findJob(p.job)
		return h != nil && h.unstartedCount > 0
	})
}

func (p *dirProof) markRefused(c *stepContext, reason cause.Cause) {
	p.state, p.reason = proofRefused, reason.With(reason.Detail[:min(len(reason.Detail), maxProofReasonLen)])
	p.deadline = c.now + c.jitter(proofRetryDelay<<min(p.refusalCount, maxProofBackoffShift))
	p.refusalCount++
	c.serveOffersAt(p.deadline)
	c.recheckStartFailuresSoon() // a task may be waiting for this peer alone
}

// handleProof verifies a peer's answer to a challenge to prove that it sees a job's directory. Unsolicited answers are
// ignored.
func (d *downlink) handleProof(m *Proof) {
	k := slices.IndexFunc(d.dirProofs, func(p dirProof) bool { return p.job == m.Job && p.state == proofPending })
	if k < 0 {
		return
	}
	p := &d.dirProofs[k]
	d.serveOffersSoon()
	want := ProveDir(p.dir.Nonce[:], m.Job, d.peer)
	switch {
	case m.Refused != cause.None:
		p.markRefused(d.stepContext, m.Refused)
	case !hmac.Equal(want[:], m.MAC[:]):
		p.markRefused(d.stepContext, cause.Text("the node has a different directory at the same path as the job's directory, so it does not share the job's files"))
	default:
		p.state, p.refusalCount, p.lastUsedAt = proofVerified, 0, d.now
	}
}

// handleChallenge asks the driver to read the file that a grantor's challenge names.
func (u *uplink) handleChallenge(m *Challenge) {
	if len(u.pendingProofs) >= maxPendingChallenges {
		u.send(Proof{Job: m.Job, Refused: cause.TooManyProofs})
		return
	}
	if !slices.Contains(u.pendingProofs, m.Job) {
		u.pendingProofs = append(u.pendingProofs, m.Job)
		u.emit(Prove{Peer: u.peer, Job: m.Job, Path: m.Path, File: m.File})
	}
}

// handleProved sends the driver's proof that this node sees a job's directory to the grantor, unless the connection
// that brought the challenge has ended.
func (c *Core) handleProved(ev Proved) {
	u := c.uplinks[ev.Peer]
	if u == nil {
		return
	}
	if k := slices.Index(u.pendingProofs, ev.Job); k >= 0 {
		u.pendingProofs = slices.Delete(u.pendingProofs, k, k+1)
		u.send(Proof{Job: ev.Job, MAC: ev.MAC, Refused: ev.Refused})
	}
}

// ProveDir returns the proof that prover has read the secret file in a job's directory. content is the entire content
// of the file. It serves as the HMAC key, so the proof reveals nothing about it to an observer.
func ProveDir(content []byte, job JobID, prover PeerID) (mac [16]byte) {
	h := hmac.New(sha256.New, content)
	h.Write([]byte(job.Home))
	h.Write([]byte{0}) // terminates the variable-length name
	var seq [8]byte
	binary.BigEndian.PutUint64(seq[:], job.Seq)
	h.Write(seq[:])
	h.Write([]byte(prover))
	copy(mac[:], h.Sum(nil))
	return mac
}

// maxProofTimeouts is how many directory challenges must time out before a peer's silence counts as a refusal.
const maxProofTimeouts = 3

// lacksDir reports whether the peer has answered that it lacks a job's directory. If the channel is open, it also sends
// a challenge when one is due.
func (d *downlink) lacksDir(id JobID, t *Terms) bool {
	proving := d.epochOpen && !d.disconnected && d.checkDirProof(id, t) == cause.ProofPending
	for _, p := range d.dirProofs {
		if p.state == proofPending && p.job != id && p.appliesTo(id, t) && d.now < p.deadline {
			d.recheckStartFailuresAt(p.deadline) // another job's unanswered challenge then stops counting for this job
		}
	}
	return !proving && d.reportedNoDir(id, t)
}

// appliesTo reports whether the proof is about this job, or about another job with the same home node and directory.
func (p *dirProof) appliesTo(id JobID, t *Terms) bool {
	return p.job == id || p.job.Home == id.Home && p.dir.Path == t.Where.Dir.Path
}

// isProofPending reports whether a peer has yet to answer whether it has a job's directory.
func (d *downlink) isProofPending(id JobID) bool {
	return slices.ContainsFunc(d.dirProofs, func(p dirProof) bool { return p.job == id && p.state == proofPending })
}

// hasProof reports whether the peer has a dirProof for this particular job.
func (d *downlink) hasProof(id JobID) bool {
	return slices.ContainsFunc(d.dirProofs, func(p dirProof) bool { return p.job == id })
}

// ignoresChallenges reports whether the peer has failed to prove a job's directory so often that its silence counts as a
// refusal. Its file system may hang.
func (d *downlink) ignoresChallenges(id JobID, t *Terms) bool {
	return t.Where.Dir != nil && slices.ContainsFunc(d.dirProofs, func(p dirProof) bool {
		return p.appliesTo(id, t) && p.reason == cause.NoAnswer && p.refusalCount >= maxProofTimeouts
	})
}

// reportedNoDir reports whether the peer has answered that it lacks the directory, and is not being challenged again.
// As in ensureProof, challenges for another job with the same home node and directory count too.
func (d *downlink) reportedNoDir(id JobID, t *Terms) (refused bool) {
	for _, p := range d.dirProofs {
		switch {
		case !p.appliesTo(id, t):
		case p.state == proofPending && (p.job == id || d.now < p.deadline):
			return false
		case p.state == proofRefused && (p.reason != cause.NoAnswer || p.refusalCount >= maxProofTimeouts):
			refused = true
		}
	}
	return refused
}
