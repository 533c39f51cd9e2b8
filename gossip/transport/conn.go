package transport

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// MaxFrame is the largest sealed frame on a stream, in bytes: the state of MaxMembers
// members takes about three quarters of it.
const MaxFrame = 16 << 20

// frameHeaderLen is the length before a frame, big endian.
const frameHeaderLen = 4

// conn is a stream in the form that memberlist needs: a net.Conn on which each side writes one
// message with one Write. It is used by one goroutine at a time.
type conn struct {
	Stream
	t           *Transport
	isOutbound  bool
	releaseSlot func() // releases the slot of an inbound stream; nil for others
	closeOnce   sync.Once

	sentState bool         // this side's state has been sent
	frameRead bool         // the frame has been read, or reading has failed
	unread    bytes.Reader // the unread rest of it
	readErr   error        // the final error of Read: io.EOF or a refusal
}

// Write seals b as one frame and sends it.
func (c *conn) Write(b []byte) (int, error) {
	size := len(b) + Overhead
	if size > MaxFrame {
		return 0, fmt.Errorf("a gossip message is %d bytes long, and the limit is %d", size, MaxFrame)
	}
	frame := binary.BigEndian.AppendUint32(make([]byte, 0, frameHeaderLen+size), uint32(size))
	frame = c.t.streamSeal.Seal(frame, c.Peer(), b)
	if _, err := c.Stream.Write(frame); err != nil {
		return 0, err
	}
	if c.sentState = len(b) > 0 && b[0] == typePushPull; c.sentState && c.isOutbound {
		c.t.announcements.noteSentList(c.t.net.ID().String(), b)
	}
	return len(b), nil
}

// Read returns the peer's message, once all of it has arrived and been checked.
func (c *conn) Read(b []byte) (int, error) {
	if !c.frameRead {
		c.frameRead = true
		plain, err := c.receiveFrame()
		c.unread.Reset(plain)
		if c.readErr = err; err == nil {
			c.readErr = io.EOF
		}
	}
	if n, _ := c.unread.Read(b); n > 0 || len(b) == 0 {
		return n, nil
	}
	return 0, c.readErr
}

// receiveFrame reads and opens the one frame. A refusal of an inbound stream is
// counted and logged here; memberlist gets only the end of the stream, because it would log the refusal again and
// send the reason to the refused peer.
func (c *conn) receiveFrame() ([]byte, error) {
	plain, reason, err := c.readFrame()
	if reason == "" {
		return plain, err
	}
	c.t.refusals.record(reason, c.Peer().String(), err)
	c.Reset()
	if !c.isOutbound {
		return nil, io.EOF
	}
	return nil, fmt.Errorf("%s: %w", reason, err)
}

// readFrame returns a reason if the frame is to be refused, and only an error if the stream
// failed.
func (c *conn) readFrame() (plain []byte, reason string, err error) {
	var head [frameHeaderLen]byte
	if _, err := io.ReadFull(c.Stream, head[:]); err != nil {
		return nil, "", err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > MaxFrame {
		return nil, "oversized frame", fmt.Errorf("the peer announced a message of %d bytes, and the limit is %d", size, MaxFrame)
	}
	// The buffer grows with the received bytes: a large announced length costs nothing by itself.
	var sealed bytes.Buffer
	if _, err := io.CopyN(&sealed, c.Stream, int64(size)); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, "", err
	}
	plain, err = c.t.streamSeal.Open(c.t.net.ID(), sealed.Bytes())
	if err != nil {
		c.t.onDecryptFailure(c.Peer())
		return nil, "frame without this cluster's key", err
	}
	var s messageInfo
	if err := checkFrame(plain, &s); err != nil {
		return nil, "malformed frame", err
	}
	sender := c.Peer().String()
	for i := range s.stateMessages {
		s.stateMessages[i].Itself = s.stateMessages[i].Node == sender
	}
	if plain[0] == typePushPull {
		c.t.announcements.noteReceivedList(s.stateMessages, c.isOutbound)
	}
	c.t.notifyObserver(&s)
	return plain, "", nil
}

// mergeTimeout is how long the end of an exchange of states waits for the peer.
const mergeTimeout = time.Second

// Close closes the stream and releases its slot. It may be called more than once. An exchange of states that this node began ends when the peer
// has closed its side. memberlist does that after it has taken over this node's state: so a node that has joined is in the list of that peer.
func (c *conn) Close() error {
	if c.isOutbound && c.sentState && c.readErr == io.EOF && c.SetReadDeadline(time.Now().Add(mergeTimeout)) == nil {
		c.sentState = false
		_, _ = c.Stream.Read(make([]byte, 1)) // returns at the end of the stream, or late
	}
	err := c.Stream.Close()
	c.closeOnce.Do(func() {
		if c.releaseSlot != nil {
			c.releaseSlot()
		}
	})
	return err
}

func (c *conn) LocalAddr() net.Addr  { return peerAddr(c.t.net.ID().String()) }
func (c *conn) RemoteAddr() net.Addr { return peerAddr(c.Peer().String()) }

// Overhead is the number of bytes that sealing adds to a message: a random nonce of 12 and
// a tag of 16.
const Overhead = 28

// ErrSeal is returned for a message that was not sealed with this key, or not for this purpose, or
// not for this member.
var ErrSeal = errors.New("cannot decrypt the message: it is damaged, is meant for another node, or was encrypted with a different key")

// Seal encrypts and authenticates messages between members with one key at a time. Each
// message is bound to its purpose and to its receiver. It may be used concurrently.
//
// It is AES-GCM with random nonces. Under one key 2³² messages are safe by NIST's
// estimate (a collision of probability 2⁻³²); a cluster of a hundred busy members takes
// some months to send that many. A collision would reveal two datagrams of gossip
// and the means to forge some, to an attacker that recorded all of them. So important
// contents are signed, too, and streams run over TLS.
type Seal struct {
	aeads   atomic.Pointer[[]cipher.AEAD] // the first one seals, all open
	purpose string
}

// NewSeal makes a Seal of a key of 16 or 32 bytes. Seals of different purposes do not
// open each other's messages.
func NewSeal(key []byte, purpose string) (*Seal, error) {
	s := &Seal{purpose: purpose}
	return s, s.Rekey(key)
}

// Rekey makes the Seal use another key from now on. Messages that were sealed with one of the others are opened, too.
func (s *Seal) Rekey(key []byte, others ...[]byte) error {
	var aeads []cipher.AEAD
	for _, k := range append([][]byte{key}, others...) {
		block, err := aes.NewCipher(k)
		if err != nil {
			return fmt.Errorf("cannot use the encryption key for %s: %w", s.purpose, err)
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return fmt.Errorf("cannot use the encryption key for %s: %w", s.purpose, err)
		}
		aeads = append(aeads, aead)
	}
	s.aeads.Store(&aeads)
	return nil
}

// Seal appends the sealed plain to dst. dst and plain must not overlap.
func (s *Seal) Seal(dst []byte, to peer.ID, plain []byte) []byte {
	return (*s.aeads.Load())[0].Seal(dst, nil, plain, s.associatedData(to))
}

// Open returns the message that was sealed for the member to, in newly allocated memory, or ErrSeal.
func (s *Seal) Open(to peer.ID, sealed []byte) ([]byte, error) {
	if len(sealed) < Overhead {
		return nil, ErrSeal
	}
	for _, aead := range *s.aeads.Load() {
		if plain, err := aead.Open(nil, nil, sealed, s.associatedData(to)); err == nil {
			return plain, nil
		}
	}
	return nil, ErrSeal
}

// associatedData returns the additional authenticated data. The purpose has no zero byte.
func (s *Seal) associatedData(to peer.ID) []byte {
	b := make([]byte, 0, 64)
	b = append(b, s.purpose...)
	b = append(b, 0)
	return append(b, to...)
}
