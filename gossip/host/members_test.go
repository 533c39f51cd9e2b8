package host

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/identity"
)

func TestBookToleratesGarbage(t *testing.T) {
	dir := t.TempDir()
	good := `{"version":1,"later":{},"peers":[
		{"id":"` + identity.FromSeed(seed(1)).ID().String() + `","addrs":["/ip4/10.0.0.1/tcp/1","nonsense"]},
		{"id":"nonsense","addrs":["/ip4/10.0.0.1/tcp/1"]},
		{"id":"` + identity.FromSeed(seed(2)).ID().String() + `","addrs":[]}]}`
	for name, c := range map[string]struct {
		text  string
		peers int
		warns bool
	}{
		"empty":     {"", 0, true},
		"garbage":   {"\x00\x01{[", 0, true},
		"half":      {good[:len(good)/2], 0, true},
		"partly":    {good, 1, true},
		"nothing":   {`{"version":1}`, 0, false},
		"too large": {strings.Repeat(" ", maxBookFileSize+1), 0, true},
	} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		b, err := openAddressBook(file)
		if len(b.list()) != c.peers || (err != nil) != c.warns {
			t.Errorf("%s: %v, %v", name, b.list(), err)
		}
		b.recordOutbound(identity.FromSeed(seed(5)).ID(), ma.StringCast("/ip4/10.0.0.5/tcp/5"), time.Now())
		if err := b.save(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if b, err := openAddressBook(file); err != nil || len(b.list()) != c.peers+1 {
			t.Errorf("%s: saved and opened: %v, %v", name, b.list(), err)
		}
	}
	left, err := filepath.Glob(filepath.Join(dir, "*.new*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestBookIsBounded(t *testing.T) {
	b, err := openAddressBook("")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 * maxBookPeers {
		var s [32]byte
		binary.BigEndian.PutUint32(s[:], uint32(i))
		id := identity.FromSeed(s).ID()
		for j := range 2 * maxBookAddrsPerPeer {
			a := ma.StringCast("/ip4/10.0.0.1/tcp/" + []string{"1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16"}[j])
			b.recordOutbound(id, a, time.Unix(int64(i), 0))
			if b.peers[id].addrs[0] != nil && !b.peers[id].addrs[0].Equal(a) {
				t.Fatal("what worked last is not first")
			}
		}
		if len(b.peers) > maxBookPeers || len(b.peers[id].addrs) > maxBookAddrsPerPeer {
			t.Fatalf("%d peers, %d addresses", len(b.peers), len(b.peers[id].addrs))
		}
	}
	if k := b.list(); len(k) != maxBookPeers || b.peers[k[0].ID].lastContact.Unix() != 3*maxBookPeers-1 {
		t.Errorf("%d known", len(k))
	}
}

// News are on disk within a second; with many of them the book is written twice a second at the
// most, and another contact with a known peer is not news.
func TestBookIsSavedSoonAndNotTooOften(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(dir, "book")
		b, err := openAddressBook(file)
		if err != nil {
			t.Fatal(err)
		}
		h := &Host{book: b}
		h.ctx, h.stop = context.WithCancel(context.Background())
		h.wg.Go(h.saveBookLoop)
		defer h.wg.Wait()
		defer h.stop()
		writes := 0
		wrote := func() bool {
			synctest.Wait()
			_, err := os.Stat(file)
			os.Remove(file)
			if err == nil {
				writes++
			}
			return err == nil
		}
		id, at := identity.New().ID(), ma.StringCast("/ip4/10.0.0.1/udp/1/quic-v1")
		b.recordOutbound(id, at, time.Now())
		time.Sleep(time.Second)
		if !wrote() {
			t.Error("not saved within a second")
		}
		b.recordOutbound(id, at, time.Now())
		time.Sleep(5 * time.Second)
		if wrote() {
			t.Error("saved because an acquaintance was met again")
		}
		writes = 0
		for range 100 { // ten seconds
			b.recordInbound(identity.New().ID(), []ma.Multiaddr{at}, time.Now())
			time.Sleep(100 * time.Millisecond)
			wrote()
		}
		if writes == 0 || writes > 21 {
			t.Errorf("written %d times in ten seconds", writes)
		}
	})
}

func TestOnlyTimesOfContactsStayUnsaved(t *testing.T) {
	id := identity.New().ID()
	at, other := ma.StringCast("/ip4/10.0.0.1/tcp/1"), ma.StringCast("/ip4/10.0.0.2/tcp/1")
	for name, test := range map[string]struct {
		change      func(*addressBook)
		isDueAtOnce bool
	}{
		"outbound contact":   {func(b *addressBook) { b.recordOutbound(id, at, time.Now()) }, false},
		"inbound contact":    {func(b *addressBook) { b.recordInbound(id, []ma.Multiaddr{at}, time.Now()) }, false},
		"lasting connection": {func(b *addressBook) { b.recordConnected([]peer.ID{id}, time.Now()) }, false},
		"new address":        {func(b *addressBook) { b.recordOutbound(id, other, time.Now()) }, true},
		"removed address":    {func(b *addressBook) { b.removeAddr(id, at) }, true},
		"forgotten peer":     {func(b *addressBook) { b.forget(id) }, true},
	} {
		file := filepath.Join(t.TempDir(), "book")
		synctest.Test(t, func(t *testing.T) {
			b, err := openAddressBook(file)
			if err != nil {
				t.Fatal(err)
			}
			b.recordOutbound(id, at, time.Now())
			if err := b.save(); err != nil {
				t.Fatal(err)
			}
			test.change(b)
			if got := b.isSaveDue(); got != test.isDueAtOnce {
				t.Errorf("%s: isSaveDue = %v at once, want %v", name, got, test.isDueAtOnce)
			}
			time.Sleep(contactSaveInterval)
			if !b.isSaveDue() {
				t.Errorf("%s: no save is due after %v", name, contactSaveInterval)
			}
		})
	}
}

// TestTheBookHasTheLatestAddresses of a peer that was in many networks.
func TestTheBookHasTheLatestAddresses(t *testing.T) {
	b := &addressBook{peers: make(map[peer.ID]*bookEntry), saveSoon: make(chan struct{}, 1)}
	id := identity.New().ID()
	at := func(n int) ma.Multiaddr { return ma.StringCast(fmt.Sprintf("/ip4/10.0.0.%d/tcp/7447", n)) }
	b.recordOutbound(id, at(99), time.Now())
	for n := range 3 * maxBookAddrsPerPeer {
		b.recordInbound(id, []ma.Multiaddr{at(n), at(100 + n)}, time.Now())
	}
	got := b.peers[id].addrs
	if last := 3*maxBookAddrsPerPeer - 1; len(got) != maxBookAddrsPerPeer || !got[0].Equal(at(99)) || !got[1].Equal(at(last)) || !got[2].Equal(at(100+last)) {
		t.Errorf("after %d networks the book has %v", 3*maxBookAddrsPerPeer, got)
	}
}

// TestTimesInTheFutureAreCorrected: a book that was written while the clock was years ahead does not displace peers met now.
func TestTimesInTheFutureAreCorrected(t *testing.T) {
	b := &addressBook{peers: make(map[peer.ID]*bookEntry)}
	id := identity.New().ID()
	if err := b.parse([]byte(`{"peers":[{"id":"` + id.String() + `","addrs":["/ip4/127.0.0.1/tcp/1"],"at":"2999-01-01T00:00:00Z"}]}`)); err != nil {
		t.Fatal(err)
	}
	if at := b.peers[id].lastContact; at.After(time.Now()) {
		t.Errorf("met at %v", at)
	}
}
