package core

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// This file verifies shared directories. A job that runs in its home node's working directory is granted only to peers
// that see the same directory. Before the first grant over a channel, the grantor challenges the peer to prove that it
// can read a file in that directory. The file contains a secret, which the job's terms also carry.

// A dirProof is the state of a challenge to a peer about a job's directory. It is valid for one epoch.
type dirProof struct {
	job    JobID
	dir    *Dir
	state  proofState
	until  time.Duration // when the challenge times out, or the refusal expires
	used   time.Duration // when a good proof was last used
	times  uint          // consecutive refusals
	reason string        // reason for the refusal
}

type proofState uint8

const (
	proofAsked proofState = iota + 1
	proofGood
	proofRefused
)

const (
	maxProofs      = 64              // jobs per peer; further jobs wait until a proof becomes idle
	maxProving     = 16              // outstanding challenges per peer; further challenges are refused
	proofPatience  = 5 * time.Second // timeout for an answer
	proofAgain     = time.Second     // delay after a refusal, doubled each time
	maxProofAgain  = 6               // limit on these doublings
	maxProofReason = 200             // bytes of a peer's reason that are kept
)

// dirOf returns the reason why the job's directory prevents a grant to the peer, or "" if it does not. It sends a
// challenge if one is due.
func (d *downlink) dirOf(id JobID, t *Terms) string {
	dir := t.Where.Dir
	if dir == nil {
		return ""
	}
	p, asked := d.proofOf(d.now, id, dir)
	if p == nil {
		d.serveAgain(d.now + proofAgain)
		return reasonProving
	}
	switch {
	case p.state == proofGood:
		p.used = d.now
		return ""
	case p.state == proofRefused && d.now < p.until:
		d.serveAgain(p.until)
		return reasonNoDir + ": " + p.reason
	case p.state == proofAsked && d.now < p.until:
		d.serveAgain(p.until)
		return reasonProving
	case p.state == proofAsked:
		p.refuse(d.moment, reasonSilent)
		return reasonNoDir + ": " + p.reason
	case asked >= maxProving:
		d.serveAgain(d.now + proofAgain) // or as soon as a challenge is answered
		return reasonProving
	}
	p.state, p.until = proofAsked, d.now+proofPatience
	d.send(Challenge{Job: id, Path: dir.Path, File: dir.File})
	d.serveAgain(p.until)
	return reasonProving
}

// proofOf returns the peer's dirProof for a job, adding one if necessary, and the number of outstanding challenges. A
// pending or recently refused challenge for another job with the same home node and directory counts for this job too.
//
// p is nil if there is no room for another proof. Proofs that are pending, recently refused or in use are never
// evicted; otherwise a home node with more than maxProofs jobs would cycle through challenges forever.
func (d *downlink) proofOf(now time.Duration, id JobID, dir *Dir) (p *dirProof, asked int) {
	mine, alike, idle := -1, -1, -1
	for k := range d.proofs {
		o := &d.proofs[k]
		waits := now < o.until && o.state != proofGood
		if waits && o.state == proofAsked {
			asked++
		}
		switch {
		case o.job == id:
			mine = k
		case waits && o.job.Home == id.Home && o.dir.Path == dir.Path:
			alike = k
		case idle < 0 && o.idle(now):
			idle = k
		}
	}
	switch {
	case mine >= 0:
		return &d.proofs[mine], asked
	case alike >= 0:
		return &d.proofs[alike], asked
	case asked >= maxProving || len(d.proofs) >= maxProofs && idle < 0:
		return nil, asked
	case len(d.proofs) >= maxProofs:
		d.proofs = slices.Delete(d.proofs, idle, idle+1)
	}
	d.proofs = append(d.proofs, dirProof{job: id, dir: dir})
	return &d.proofs[len(d.proofs)-1], asked
}

// idle reports whether the proof may be evicted in favour of another job's proof.
func (p *dirProof) idle(now time.Duration) bool {
	if p.state == proofGood {
		return now >= p.used+proofPatience
	}
	return now >= p.until
}

func (p *dirProof) refuse(c *moment, reason string) {
	p.state, p.reason = proofRefused, reason[:min(len(reason), maxProofReason)]
	p.until = c.now + c.jitter(proofAgain<<min(p.times, maxProofAgain))
	p.times++
	c.serveAgain(p.until)
	c.lookElsewhere() // a task may be waiting for this peer alone
}

// takeProof verifies a peer's answer to a challenge. Unsolicited answers are ignored.
func (d *downlink) takeProof(m *Proof) {
	k := slices.IndexFunc(d.proofs, func(p dirProof) bool { return p.job == m.Job && p.state == proofAsked })
	if k < 0 {
		return
	}
	p := &d.proofs[k]
	d.serveSoon()
	want := ProveDir(p.dir.Nonce[:], m.Job, d.peer)
	switch {
	case m.Refused != "":
		p.refuse(d.moment, m.Refused)
	case !hmac.Equal(want[:], m.MAC[:]):
		p.refuse(d.moment, "the node has a different directory at the same path as the job's directory, so it does not share the job's files")
	default:
		p.state, p.times, p.used = proofGood, 0, d.now
	}
}

// challenged asks the driver to read the file that a grantor's challenge names.
func (u *uplink) challenged(m *Challenge) {
	if len(u.proving) >= maxProving {
		u.send(Proof{Job: m.Job, Refused: "too many directories are being checked at once"})
		return
	}
	if !slices.Contains(u.proving, m.Job) {
		u.proving = append(u.proving, m.Job)
		u.emit(Prove{Peer: u.peer, Job: m.Job, Path: m.Path, File: m.File})
	}
}

// proved sends the driver's answer to the grantor, unless the epoch of the challenge has ended.
func (c *Core) proved(ev Proved) {
	u := c.ups[ev.Peer]
	if u == nil {
		return
	}
	if k := slices.Index(u.proving, ev.Job); k >= 0 {
		u.proving = slices.Delete(u.proving, k, k+1)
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

// silentTimes is how many challenges must time out before a peer's silence counts as a refusal.
const silentTimes = 3

// lacksDir reports whether the peer has answered that it lacks a job's directory. If the channel is open, it also sends
// a challenge when one is due.
func (d *downlink) lacksDir(id JobID, t *Terms) bool {
	proving := d.open && !d.cut && d.dirOf(id, t) == reasonProving
	for _, p := range d.proofs {
		if p.state == proofAsked && p.job != id && p.concerns(id, t) && d.now < p.until {
			d.lookElsewhereAt(p.until) // another job's unanswered challenge then stops counting for this job
		}
	}
	return !proving && d.saidNoDir(id, t)
}

// concerns reports whether the proof is about this job, or about another job with the same home node and directory.
func (p *dirProof) concerns(id JobID, t *Terms) bool {
	return p.job == id || p.job.Home == id.Home && p.dir.Path == t.Where.Dir.Path
}

// proves reports whether a peer has yet to answer whether it has a job's directory.
func (d *downlink) proves(id JobID) bool {
	return slices.ContainsFunc(d.proofs, func(p dirProof) bool { return p.job == id && p.state == proofAsked })
}

// hasProof reports whether the peer has a dirProof for this particular job.
func (d *downlink) hasProof(id JobID) bool {
	return slices.ContainsFunc(d.proofs, func(p dirProof) bool { return p.job == id })
}

// saidNoDir reports whether the peer has answered that it lacks the directory, and is not being challenged again. As in
// proofOf, challenges for another job with the same home node and directory count too.
func (d *downlink) saidNoDir(id JobID, t *Terms) (refused bool) {
	for _, p := range d.proofs {
		switch {
		case !p.concerns(id, t):
		case p.state == proofAsked && (p.job == id || d.now < p.until):
			return false
		case p.state == proofRefused && (p.reason != reasonSilent || p.times >= silentTimes):
			refused = true
		}
	}
	return refused
}
