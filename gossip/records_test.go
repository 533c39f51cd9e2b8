package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/gossip/transport"
)

// TestRecordWithoutCertificateIsRefused: a node with the gossip key, but with a
// certificate of another cluster, or of another member, gets no record accepted. The
// records of the others arrive.
func TestRecordWithoutCertificateIsRefused(t *testing.T) {
	attackedWorld(t, 4, func(w *world) {
		now := time.Now()
		for i, cert := range []identity.Certificate{
			identity.NewSecret().Issue(simIdentity(99, 0).ID(), now, now.Add(time.Hour)),
			w.secret.Issue(w.id(1), now, now.Add(time.Hour)),
		} {
			intruder := &simNode{w: w, i: 4 + i, identity: simIdentity(99, i)}
			w.nodes = append(w.nodes, intruder)
			intruder.net = w.net.Node(intruder.identity.ID())
			cfg := intruder.config()
			cfg.Record.Certificate = cert.Marshal()
			intruder.startWith(cfg)
			if err := intruder.cluster.Join(context.Background(), []peer.AddrInfo{w.seed(0)}); err != nil {
				t.Fatal(err)
			}
		}
		late := &simNode{w: w, i: 6, identity: simIdentity(4, 6)}
		w.nodes = append(w.nodes, late)
		late.start()
		time.Sleep(2 * time.Minute)
		for _, n := range append(w.nodes[:4:4], late) {
			with := 0
			for _, m := range n.cluster.Members() {
				if m.Record != nil {
					with++
				}
				if (m.ID == w.id(4) || m.ID == w.id(5)) && m.Record != nil {
					t.Errorf("node %d believes the record of %s", n.i, m.ID)
				}
			}
			if s := n.cluster.Stats(); with != 5 || s.RecordsRefused == 0 {
				t.Errorf("node %d has %d records, want 5; refused %d", n.i, with, s.RecordsRefused)
			}
		}
	})
}

// TestFetchesAreBounded: a request for too many records, or an empty one, gets no answer; an answer
// with too many is refused.
func TestFetchesAreBounded(t *testing.T) {
	attackedWorld(t, 2, func(w *world) {
		stranger := w.net.Node(simIdentity(99, 0).ID())
		ask := func(b []byte) ([]byte, error) {
			s, err := stranger.OpenStream(context.Background(), w.id(0), recordProtocol)
			if err != nil {
				t.Fatal(err)
			}
			s.Write(b)
			return io.ReadAll(s)
		}
		for name, b := range map[string][]byte{
			"nothing":         {},
			"no hashes":       {0},
			"too many":        {core.MaxFetch + 1},
			"fewer than said": {2, 1, 2, 3},
		} {
			begun := time.Now()
			if got, err := ask(b); err == nil || len(got) != 0 {
				t.Errorf("%s: %d bytes, %v", name, len(got), err)
			}
			if took := time.Since(begun); took > recordFetchTimeout+time.Second {
				t.Errorf("%s: held for %v", name, took)
			}
		}
		if got, err := ask(append([]byte{1}, make([]byte, core.HashLen)...)); err != nil || len(got) != 0 {
			t.Errorf("an unknown hash: %d bytes, %v", len(got), err)
		}
		for range maxConcurrentServedFetches {
			if _, err := stranger.OpenStream(context.Background(), w.id(0), recordProtocol); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := ask([]byte{1}); err == nil {
			t.Error("more fetches than places are served")
		}
		time.Sleep(2 * recordFetchTimeout)
		if _, err := ask(append([]byte{1}, make([]byte, core.HashLen)...)); err != nil {
			t.Errorf("the places do not become free: %v", err)
		}
	})
	r, w := io.Pipe()
	go w.Write(binary.BigEndian.AppendUint16(nil, core.MaxRecordLen+1))
	if _, err := readRecord(r); err == nil {
		t.Error("an oversized record is read")
	}
	w.Close()
	if _, err := readRecord(r); !errors.Is(err, io.EOF) {
		t.Errorf("the end: %v", err)
	}
}

// TestAddressAndVersionsAreChecked: an announcement is refused despite a valid signature if its address does
// not follow from the name, or if its versions would make memberlist refuse whole
// exchanges.
func TestAddressAndVersionsAreChecked(t *testing.T) {
	owner := &simNode{identity: simIdentity(1, 1)}
	id := owner.identity.ID()
	meta := func(tag core.Tag) []byte {
		b := append(append([]byte{}, metaPrefix...), 0, byte(len(tag.Encode())))
		return append(b, tag.Encode()...)
	}
	good := func() *memberlist.Node {
		return &memberlist.Node{
			Name: id.String(), Addr: transport.IP(id), Port: transport.Port, Meta: meta(owner.signedTag(1, 1, 1)),
			PMin: 1, PMax: 5, PCur: memberlistVersion, DMin: 2, DMax: 5, DCur: serfVersion,
		}
	}
	tags := newTagVerifier(slog.New(slog.DiscardHandler), simIdentity(1, 3).ID(), func(peer.ID) bool { return false })
	for name, spoil := range map[string]func(*memberlist.Node){
		"another address":         func(n *memberlist.Node) { n.Addr = transport.IP(simIdentity(1, 2).ID()) },
		"an address of IPv4":      func(n *memberlist.Node) { n.Addr = net.IPv4(10, 0, 0, 1) },
		"no address":              func(n *memberlist.Node) { n.Addr = nil },
		"another port":            func(n *memberlist.Node) { n.Port = 7946 },
		"another name":            func(n *memberlist.Node) { n.Name = simIdentity(1, 2).ID().String() },
		"no peer's name":          func(n *memberlist.Node) { n.Name = "web-1" },
		"another protocol":        func(n *memberlist.Node) { n.PCur = 5 },
		"a minimum beyond ours":   func(n *memberlist.Node) { n.PMin = 4 },
		"a maximum below ours":    func(n *memberlist.Node) { n.DMax = 4 },
		"another version of Serf": func(n *memberlist.Node) { n.DCur = 4 },
		"no tags":                 func(n *memberlist.Node) { n.Meta = nil },
	} {
		n := good()
		spoil(n)
		if tags.NotifyAlive(n) == nil {
			t.Errorf("%s: accepted", name)
		}
		if err := tags.NotifyAlive(good()); err != nil {
			t.Errorf("after %s the good one is refused: %v", name, err)
		}
		if n := good(); n != nil { // once more, now that the member is known
			spoil(n)
			if tags.NotifyAlive(n) == nil {
				t.Errorf("%s of a known member: accepted", name)
			}
		}
	}
	older, other := good(), good()
	older.Meta, other.Meta = meta(owner.signedTag(1, 0, 1)), meta(owner.signedTag(1, 1, 2))
	if tags.NotifyAlive(older) == nil || tags.NotifyAlive(other) == nil {
		t.Error("an older tag, or a second one for the same place, is accepted")
	}
	tags.markForgotten(id.String())
	if tags.NotifyAlive(older) == nil {
		t.Error("a forgotten member comes back with an older tag")
	}
	newer := good()
	newer.Meta = meta(owner.signedTag(2, 1, 3))
	if err := tags.NotifyAlive(newer); err != nil {
		t.Error(err)
	}
}

// TestARecordIsBelievedLongAfterItsCertificateHasExpired models a node that has been up for a year when others join.
func TestARecordIsBelievedLongAfterItsCertificateHasExpired(t *testing.T) {
	attackedWorld(t, 2, func(w *world) {
		veteran := &simNode{w: w, i: 2, identity: simIdentity(99, 0)}
		w.nodes = append(w.nodes, veteran)
		veteran.net = w.net.Node(veteran.identity.ID())
		cfg := veteran.config()
		started := time.Now().AddDate(-1, 0, 0)
		cfg.Record.Certificate = w.secret.Issue(veteran.identity.ID(), started, started.Add(certificateLifetime)).Marshal()
		veteran.startWith(cfg)
		if err := veteran.cluster.Join(context.Background(), []peer.AddrInfo{w.seed(0)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if m, _ := w.nodes[1].cluster.Member(veteran.identity.ID()); m.Record == nil {
			t.Error("the record was refused")
		}
	})
}
