package carry

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// This file lets a home send each byte over a narrow link only once. It remembers which peer has received which contents,
// and refers the next peer to that one (relay.go).
//
// requestReferrals has the peer's ID, the IDs of peers that it cannot use, and a count. It gets no answer, and requires
// feature.SlowLinks. The home may answer the next count of requestRead with replyReferral, the hash of the range and the
// ID of a peer. It also compares hash prefixes with ranges that are not whole files.
const (
	requestReferrals = 'a'
	replyReferral    = 'E'
)

const (
	// minReferredSize is the size in bytes below which sending a range is cheaper than a referral.
	minReferredSize = 256
	// maxAvoidedPeers limits the peers that one requestReferrals excludes.
	maxAvoidedPeers = 64
	// maxRecipients and maxRecipientEntries limit the peers for one range, and the ranges in a recipientTable.
	maxRecipients, maxRecipientEntries = 4, 200_000
)

// A referralPermit holds a peer's latest requestReferrals on a stream.
type referralPermit struct {
	peer      string
	avoid     []string
	readsLeft uint64
}

func appendReferralRequest(b []byte, self string, avoid []string, reads int) []byte {
	avoid = avoid[:min(len(avoid), maxAvoidedPeers)]
	b = append(appendText(append(b, requestReferrals), self), byte(len(avoid)))
	for _, peer := range avoid {
		b = appendText(b, peer)
	}
	return binary.AppendUvarint(b, uint64(reads))
}

func readReferralRequest(r *bufio.Reader) (p referralPermit, err error) {
	if p.peer, err = readText(r, maxPeerNameLen); err != nil {
		return p, err
	}
	n, err := r.ReadByte()
	if err != nil || n > maxAvoidedPeers {
		return p, errors.Join(err, errProtocol)
	}
	p.avoid = make([]string, n)
	for i := range p.avoid {
		if p.avoid[i], err = readText(r, maxPeerNameLen); err != nil {
			return p, err
		}
	}
	p.readsLeft, err = binary.ReadUvarint(r)
	return p, err
}

// take returns p if it covers the next requestRead, and otherwise nil.
func (p *referralPermit) take() *referralPermit {
	if p.readsLeft == 0 {
		return nil
	}
	p.readsLeft--
	return p
}

// A recipientTable records which peers the home has sent some contents to. It is safe for concurrent use.
type recipientTable struct {
	mu     sync.Mutex
	byHash map[store.Hash][]string
}

// refer returns a peer from which the holder of p can get the contents. If there is none, it returns "", and records that
// the holder gets them from the home.
func (t *recipientTable) refer(h store.Hash, p *referralPermit) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	recipients := t.byHash[h]
	for _, peer := range recipients {
		if peer != p.peer && !slices.Contains(p.avoid, peer) {
			return peer
		}
	}
	if t.byHash == nil || len(t.byHash) >= maxRecipientEntries {
		t.byHash = make(map[store.Hash][]string)
	}
	if !slices.Contains(recipients, p.peer) {
		t.byHash[h] = append([]string{p.peer}, recipients[:min(len(recipients), maxRecipients-1)]...)
	}
	return ""
}

// answerFromMemory reads size bytes from the current offset of a file and sends them. It sends only their hash if that
// matches one of the peer's hash prefixes, or if p is not nil and another peer has them.
func (f *Folder) answerFromMemory(w *bufio.Writer, file *os.File, e *view.Entry, size uint64, prefixes []byte, p *referralPermit) error {
	data := make([]byte, size)
	_, err := io.ReadFull(file, data)
	if err == nil {
		err = f.checkUnchanged(file, e)
	}
	if err != nil {
		return writeFailure(w, err)
	}
	mayRefer := p != nil && size >= minReferredSize
	var h store.Hash
	if len(prefixes) > 0 || mayRefer {
		h = store.HashOf(data)
	}
	for prefix := range slices.Chunk(prefixes, hashPrefixLen) {
		if bytes.Equal(prefix, h[:hashPrefixLen]) {
			_, err := w.Write(append([]byte{replyCached}, h[:]...))
			return err
		}
	}
	if mayRefer {
		if relay := f.recipients.refer(h, p); relay != "" {
			_, err := w.Write(appendText(append([]byte{replyReferral}, h[:]...), relay))
			return err
		}
	}
	_ = w.WriteByte(replyBytes) // a bufio.Writer repeats its first error
	_, _ = w.Write(data)
	return w.WriteByte(replyOK)
}
