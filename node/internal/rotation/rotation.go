package rotation

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/steal"
)

// secretProtocol carries an exchange: letters with their length in four bytes before, and a byte at the end.
const secretProtocol protocol.ID = "/filch/secret/1"

const (
	maxLetterBytes  = 48 << 20         // bytes; base64 makes a keyring longer
	exchangeTimeout = 10 * time.Second // for a whole exchange
	// The pause between two exchanges because of messages that do not open. It doubles while they find nothing: strangers can send such messages, too.
	minUndecryptableDelay, maxUndecryptableDelay = time.Second, 2 * time.Minute
	// maxUpToDateStreak is how many members in a row have to have the secret already before a node stops to pass it on. That misses a member with a probability of
	// about one in a thousand, and the messages that it cannot open make it ask.
	maxUpToDateStreak = 8
)

// A rekeys is a wire whose connections are admitted with the cluster's secrets.
type rekeyer interface{ Rekey(identity.Keys) }

// A speaks is a wire that can ask whether a peer knows a protocol: one of an earlier release may not.
type protocolProber interface {
	Speaks(context.Context, peer.ID, protocol.ID) (bool, error)
}

// Config lists what a Rotator needs from its node.
type Config struct {
	Self    peer.ID
	Keyring *identity.Keyring             // the secrets at the start
	Save    func(*identity.Keyring) error // stores a new keyring durably; nil if the node has no data directory
	Network gossip.Network
	Known   func() []peer.AddrInfo // returns the members that the node remembers from earlier starts
	NameOf  func(id string) string
	Log     *slog.Logger
}

// Cluster is the part of a gossip.Cluster that a Rotator uses.
type Cluster interface {
	Members() []gossip.Member
	Rekey(identity.Keys) error
}

// Rotator has the node's keyring while it runs.
type Rotator struct {
	node    Config
	cluster Cluster

	mu       sync.Mutex
	turnover identity.Turnover // guarded by mu

	keysChanged   chan struct{} // has a value when the keys may have changed
	newSecret     chan struct{} // has a value when members may lack the secret
	undecryptable chan peer.ID  // senders of messages that did not open; "" if unknown
}

// New returns a Rotator. The caller calls SetCluster before the cluster or the Rotator runs.
func New(c Config) *Rotator {
	return &Rotator{
		node: c, turnover: identity.NewTurnover(c.Keyring, time.Now()),
		keysChanged: make(chan struct{}, 1), newSecret: make(chan struct{}, 1), undecryptable: make(chan peer.ID, 1),
	}
}

// SetCluster completes the Rotator. The cluster is not part of Config, because it is created with Meet and Doubt as callbacks.
func (r *Rotator) SetCluster(c Cluster) { r.cluster = c }

// Keyring returns the cluster's present secrets.
func (r *Rotator) Keyring() *identity.Keyring {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.turnover.Ring()
}

// Doubt is called for each message that does not open.
func (r *Rotator) Doubt(from peer.ID) {
	select {
	case r.undecryptable <- from:
	default:
	}
}

// Run applies the keys, and changes them when it is time.
func (r *Rotator) Run(ctx context.Context) error {
	r.node.Network.HandleStreams(secretProtocol, r.handleStream)
	defer r.node.Network.HandleStreams(secretProtocol, nil)
	for {
		next, err := r.applyKeys()
		if err != nil {
			return err
		}
		var timer <-chan time.Time
		if next > 0 {
			timer = time.After(next)
		}
		select {
		case <-timer:
		case <-r.keysChanged:
		case <-ctx.Done():
			return nil
		}
	}
}

// applyKeys gives the present keys to the host and to the cluster. It returns the time until they change.
func (r *Rotator) applyKeys() (next time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys, next := r.turnover.Keys(time.Now())
	if w, ok := r.node.Network.(rekeyer); ok {
		w.Rekey(keys)
	}
	return next, r.cluster.Rekey(keys)
}

// updateKeyring replaces the keyring by what change makes of it, and returns whether the cluster's secret is another one now. It is on the disk then, and in use.
func (r *Rotator) updateKeyring(settled bool, change func(*identity.Keyring) (*identity.Keyring, error)) (bool, error) {
	r.mu.Lock()
	before := r.turnover.Ring()
	ring, err := change(before)
	if err == nil && ring != before && r.node.Save != nil {
		err = r.node.Save(ring)
	}
	if err != nil || ring == before {
		r.mu.Unlock()
		return false, err
	}
	r.turnover.Take(ring, settled, time.Now())
	r.mu.Unlock()
	another := ring.Cluster() != before.Cluster()
	if another {
		r.node.Log.Info("the cluster has a new secret", "cluster", ring.Cluster().ID())
		wake(r.newSecret)
	}
	wake(r.keysChanged)
	_, err = r.applyKeys()
	return another, err
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Distribute passes a new secret on, and asks for one that this node may have missed.
func (r *Rotator) Distribute(ctx context.Context) error {
	pause := minUndecryptableDelay
	for {
		select {
		case <-r.newSecret:
			r.spreadSecret(ctx)
		case from := <-r.undecryptable:
			if pause = min(2*pause, maxUndecryptableDelay); r.exchangeWithSender(ctx, from) {
				pause = minUndecryptableDelay
			}
			select {
			case <-time.After(pause):
			case <-r.newSecret:
				wake(r.newSecret)
				pause = minUndecryptableDelay
			case <-ctx.Done():
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// spreadSecret exchanges secrets with random members until enough of them in a row have had the present one.
func (r *Rotator) spreadSecret(ctx context.Context) {
	members := r.presentPeers()
	rand.Shuffle(len(members), func(i, k int) { members[i], members[k] = members[k], members[i] })
	know := 0
	for _, id := range members {
		if ctx.Err() != nil || know == maxUpToDateStreak {
			return
		}
		switch lacked, err := r.exchange(ctx, id); {
		case err != nil:
			r.node.Log.Debug("cannot send the cluster's secret to a node", "to", id, "err", err)
		case lacked:
			know = 0
		default:
			know++
		}
	}
}

// presentPeers returns the other members that are there.
func (r *Rotator) presentPeers() (all []peer.ID) {
	for _, m := range r.cluster.Members() {
		if !m.Self && m.State.Present() {
			all = append(all, m.ID)
		}
	}
	return all
}

// exchangeWithSender exchanges secrets with the sender of a message that did not open, or with any member if the sender is unknown. It returns
// whether they differed.
func (r *Rotator) exchangeWithSender(ctx context.Context, from peer.ID) bool {
	if from == "" {
		members := r.presentPeers()
		if len(members) == 0 {
			return false
		}
		from = members[rand.IntN(len(members))]
	}
	return r.Meet(ctx, from)
}

// Meet exchanges secrets with a member, if it can: one of an earlier release cannot. It returns whether they differed.
func (r *Rotator) Meet(ctx context.Context, id peer.ID) bool {
	differed, err := r.exchange(ctx, id)
	if err != nil {
		r.node.Log.Debug("cannot compare cluster secrets with a node", "with", id, "err", err)
	}
	return differed
}

// exchange brings this node's and a member's secrets to the same state. It returns whether they differed.
func (r *Rotator) exchange(ctx context.Context, id peer.ID) (differed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	s, err := r.node.Network.OpenStream(ctx, id, secretProtocol)
	if err != nil {
		return false, err
	}
	defer s.Reset() // without effect after Close
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	if err := writeLetter(s, r.Keyring().Ask(r.node.Self, time.Now())); err != nil {
		return false, err
	}
	got, err := readLetter(s)
	if err != nil {
		return false, err
	}
	if _, err := r.receive(id, got); err != nil {
		return false, err
	}
	reply := r.reply(id, got)
	if err := writeLetter(s, reply); err != nil {
		return false, err
	}
	var done [1]byte
	if _, err := io.ReadFull(s, done[:]); err != nil {
		return false, fmt.Errorf("the other node did not accept the cluster's new secret: %w", err)
	}
	s.Close() // the member has all
	return got.Keyring != nil || reply.Keyring != nil, nil
}

// handleStream answers an exchange.
func (r *Rotator) handleStream(s gossip.Stream) {
	s.SetDeadline(time.Now().Add(exchangeTimeout))
	if err := r.answerExchange(s); err != nil {
		r.node.Log.Debug("cannot answer a node that compares cluster secrets", "member", s.Peer(), "err", err)
		s.Reset()
		return
	}
	s.Close()
}

func (r *Rotator) answerExchange(s gossip.Stream) error {
	ask, err := readLetter(s)
	if err != nil {
		return err
	}
	if err := writeLetter(s, r.reply(s.Peer(), ask)); err != nil {
		return err
	}
	last, err := readLetter(s)
	if err != nil {
		return err
	}
	if _, err := r.receive(s.Peer(), last); err != nil {
		return err
	}
	_, err = s.Write([]byte{1})
	return err
}

// reply answers a letter.
func (r *Rotator) reply(to peer.ID, got identity.Letter) identity.Letter {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.turnover.Ring().Reply(r.node.Self, to, got, time.Now())
	l.Settled = r.turnover.Settled()
	return l
}

// receive takes the secrets in a letter.
func (r *Rotator) receive(from peer.ID, got identity.Letter) (bool, error) {
	return r.updateKeyring(got.Settled, func(k *identity.Keyring) (*identity.Keyring, error) { return k.Receive(from, got, time.Now()) })
}

func writeLetter(w io.Writer, l identity.Letter) error { return steal.WriteFrame(w, l.Marshal()) }

func readLetter(r io.Reader) (l identity.Letter, err error) {
	b, err := steal.ReadFrame(r, maxLetterBytes)
	if err != nil {
		return l, err
	}
	return identity.ParseLetter(b)
}
