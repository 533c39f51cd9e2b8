package lease

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"

	"github.com/filchsched/filch/steal/internal/proto"
)

// issueWarrant returns a signed statement that this home node granted attempt a at span s to holder. A node with a data
// directory keeps its key across restarts, so it can still distinguish its own earlier grants from forged ones.
func (l *Ledger) issueWarrant(job proto.JobID, s proto.Span, a proto.Attempt, holder proto.PeerID) proto.Warrant {
	w := proto.Warrant{Span: s, Holder: holder}
	w.MAC = l.warrantMAC(job, a, &w)
	return w
}

// verifyWarrant reports whether w proves that this home node once granted p.
func (l *Ledger) verifyWarrant(p proto.Piece, w *proto.Warrant) bool {
	want := l.warrantMAC(p.Job, p.Attempt, w)
	return p.Span.IsWithin(w.Span) && hmac.Equal(want[:], w.MAC[:])
}

// warrantMAC returns the signature over a job, an attempt, and the span and holder in w.
func (l *Ledger) warrantMAC(job proto.JobID, a proto.Attempt, w *proto.Warrant) (mac [16]byte) {
	if l.warrantHMAC == nil {
		l.warrantHMAC = hmac.New(sha256.New, l.Config.Key[:])
	}
	signed := l.warrantBuffer[:0]
	for _, v := range [...]uint64{job.Seq, a.Incarnation, uint64(a.N), w.Lo, w.Hi} {
		signed = binary.BigEndian.AppendUint64(signed, v)
	}
	signed = append(signed, job.Home...)
	signed = append(signed, 0) // separates the two variable-length names
	signed = append(signed, w.Holder...)
	l.warrantHMAC.Reset()
	l.warrantHMAC.Write(signed)
	l.warrantBuffer = l.warrantHMAC.Sum(signed[:0])
	copy(mac[:], l.warrantBuffer)
	return mac
}
