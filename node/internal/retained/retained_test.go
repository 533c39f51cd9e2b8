package retained

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestResultsThatStayAreForgotten checks the limit on memory, and the fixed expiry for home nodes of earlier releases.
func TestResultsThatStayAreForgotten(t *testing.T) {
	var s resultStore
	put := func(k byte, size int64, home string) bool { return s.put(Key{k}, Result{Size: size, Home: home}, 100) }
	again := put(1, 30, "a")
	if !put(1, 30, "a") || !again || !put(2, 30, "a") || !put(3, 30, "gone") || s.totalBytes != 90 {
		t.Fatalf("%d bytes of three results", s.totalBytes)
	}
	if put(4, 101, "a") || put(4, 30, "a") || len(s.byKey) != 3 {
		t.Error("the store exceeds its limit")
	}
	s.getAndMarkUsed(Key{1})
	if !put(4, 30, "a") || s.getAndMarkUsed(Key{1}) != nil {
		t.Error("a used result was not evicted")
	}
	present := func(home string) bool { return home != "gone" }
	s.getAndMarkUsed(Key{2})
	for _, c := range []struct {
		after time.Duration
		left  int
	}{{0, 2}, {usedResultTTL + time.Second, 1}, {resultTTL + time.Second, 0}} {
		if s.dropExpired(time.Now().Add(c.after), present); len(s.byKey) != c.left || s.totalBytes != int64(30*c.left) {
			t.Errorf("after %v there are %d results with %d bytes, want %d", c.after, len(s.byKey), s.totalBytes, c.left)
		}
	}
}

// TestASilentHomeLosesItsResults only after resultTTL, and a result that it has confirmed stays longer.
func TestASilentHomeLosesItsResults(t *testing.T) {
	var s resultStore
	for k := range byte(2) {
		s.put(Key{k}, Result{Size: 1, Claimed: true}, 100)
		s.getAndMarkUsed(Key{k})
	}
	present, soon := func(string) bool { return true }, time.Now().Add(2*usedResultTTL)
	if due := s.dropExpired(soon, present); len(due[""]) != 2 {
		t.Fatalf("the home node is asked about %v", due)
	}
	s.applyConfirmations(soon, []Key{{0}, {1}}, []bool{true})
	if !s.has(Key{1}) {
		t.Error("a result was dropped because a question about it had no answer")
	}
	if s.dropExpired(soon.Add(resultTTL), present); !s.has(Key{0}) || s.has(Key{1}) {
		t.Errorf("the confirmed result is stored: %v; the other one: %v", s.has(Key{0}), s.has(Key{1}))
	}
}

type wantedIf struct{ wanted *bool }

func (w wantedIf) Wanted() bool                  { return *w.wanted }
func (w wantedIf) TakeOver(context.Context) bool { return true }

// TestAHomeTakesOverNoMoreThanItsLimit, and has room again when the results are no longer wanted.
func TestAHomeTakesOverNoMoreThanItsLimit(t *testing.T) {
	x, wanted := Exchange{State: new(State)}, []bool{true, true}
	for k := range wanted {
		x.Claim(Receipt{Key{byte(k)}, Digest{Size: 60}}, wantedIf{&wanted[k]})
	}
	take := func(k byte) bool { return x.claims.copyWantedResults(t.Context(), []Key{{k}}, 100)[0] }
	if got := []bool{take(0), take(0), take(1), take(2)}; !slices.Equal(got, []bool{true, true, false, false}) {
		t.Errorf("taken over: %v", got)
	}
	wanted[0] = false
	if x.claims.dropUnwanted(); !take(1) {
		t.Error("a result that is no longer wanted still counts")
	}
}

// TestReceiptsOfReleases checks the golden bytes of a receipt, and the bare ticket of earlier releases.
func TestReceiptsOfReleases(t *testing.T) {
	const ticket, key = "0123456789abcdef", "fedcba9876543210"
	const golden = ticket + key + "\x00\x00\x00\x00\x00\x00\x00\x09\xe3\x06\x92\x83\xcb\xf4\x39\x26"
	r := Receipt{Key([]byte(key)), DigestOf([]byte("123456789"))}
	if got := string(r.Encode(Key([]byte(ticket)))); got != golden {
		t.Errorf("%q, want %q", got, golden)
	}
	for answer, want := range map[string]Receipt{golden: r, golden + "later": r, ticket: {Key: Key([]byte(ticket))}, key: {}, "": {}} {
		if got, ok := ParseReceipt(Key([]byte(ticket)), []byte(answer)); got != want || ok != (want != Receipt{}) {
			t.Errorf("%q is read as %v, %v", answer, got, ok)
		}
	}
}

// FuzzMessages checks that receipts and questions from other nodes are parsed or rejected without a panic.
func FuzzMessages(f *testing.F) {
	f.Add(Receipt{}.Encode(Key{1}))
	f.Add(make([]byte, 17))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, _ := ParseReceipt(Key{1}, b); r.Digest.Size < 0 {
			t.Errorf("%+v", r)
		}
		if _, keys, err := parseQuestion(b); err == nil && 1+len(keys)*len(Key{}) != len(b) {
			t.Errorf("%d keys in %d bytes", len(keys), len(b))
		}
	})
}
