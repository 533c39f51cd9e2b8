package hosts

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/cmd/filch/admission"
)

// TestASilentRequestExpires after two minutes, before its words and after them; then they admit no machine.
func TestASilentRequestExpires(t *testing.T) {
	for _, getsWords := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := &admitServer{out: io.Discard, self: admission.Party{Name: "ann-laptop"}}
			here, there := net.Pipe()
			defer here.Close()
			a, first := admission.NewAsker([admission.SeedSize]byte{}, admission.Party{Name: "kitchen"})
			if l := newLineConn(here); getsWords {
				go func() {
					for err := l.send(first); err == nil && a.Words() == ""; {
						err = l.receiveAndReply(a.Step)
					}
				}()
			}
			begun := time.Now()
			d.handleConn(there)
			synctest.Wait()
			if took := time.Since(begun); took != 2*time.Minute || (a.Words() != "") != getsWords || d.acceptIfWordsMatch(a.Words()) {
				t.Errorf("after %v, with the words %q, %d requests wait", took, a.Words(), len(d.pending))
			}
		})
	}
}

// TestEmptyLinesAreNoGuesses: a user who presses Enter while waiting keeps all tries.
func TestEmptyLinesAreNoGuesses(t *testing.T) {
	typed := make(chan string, maxWrongWordAttempts)
	for range maxWrongWordAttempts {
		typed <- " "
	}
	close(typed)
	var out strings.Builder
	d := &admitServer{out: &out}
	if err := d.promptLoop(t.Context(), typed); err == nil || !strings.Contains(err.Error(), "the input ended before you typed") || out.Len() > 0 {
		t.Errorf("%v: %s", err, &out)
	}
}

// TestFewRequestsGetWords: a machine that asks again and again, until the words are those of another one, soon gets none, and "filch admit" ends.
func TestFewRequestsGetWords(t *testing.T) {
	d := &admitServer{out: io.Discard, self: admission.Party{Name: "ann-laptop"}, joinedNames: make(chan string, maxPendingRequests), tooManyRequests: make(chan struct{})}
	words := 0
	for i := range 3 * maxTotalRequests {
		here, there := net.Pipe()
		handled := make(chan struct{})
		go func() {
			defer close(handled)
			defer there.Close()
			d.handleConn(there)
		}()
		a, first := admission.NewAsker([admission.SeedSize]byte{byte(i)}, admission.Party{Name: "kitchen"})
		l := newLineConn(here)
		if err := l.send(first); err != nil {
			t.Fatal(err)
		}
		for a.Words() == "" && l.receiveAndReply(a.Step) == nil {
		}
		if a.Words() != "" {
			words++
		}
		here.Close()
		<-handled
	}
	if words != maxTotalRequests {
		t.Errorf("%d requests got words", words)
	}
	if err := d.promptLoop(t.Context(), nil); err == nil {
		t.Error("it goes on")
	}
}
