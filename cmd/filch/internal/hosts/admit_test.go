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
			d := &desk{out: io.Discard, me: admission.Party{Name: "ann-laptop"}}
			here, there := net.Pipe()
			defer here.Close()
			a, first := admission.NewAsker([admission.SeedSize]byte{}, admission.Party{Name: "kitchen"})
			if l := newLines(here); getsWords {
				go func() {
					for err := l.send(first); err == nil && a.Words() == ""; {
						err = l.answer(a.Step)
					}
				}()
			}
			begun := time.Now()
			d.handle(there)
			synctest.Wait()
			if took := time.Since(begun); took != 2*time.Minute || (a.Words() != "") != getsWords || d.accept(a.Words()) {
				t.Errorf("after %v, with the words %q, %d requests wait", took, a.Words(), len(d.waiting))
			}
		})
	}
}

// TestEmptyLinesAreNoGuesses: a user who presses Enter while waiting keeps all tries.
func TestEmptyLinesAreNoGuesses(t *testing.T) {
	typed := make(chan string, maxWrong)
	for range maxWrong {
		typed <- " "
	}
	close(typed)
	var out strings.Builder
	d := &desk{out: &out}
	if err := d.serve(t.Context(), typed); err == nil || !strings.Contains(err.Error(), "the input ended before you typed") || out.Len() > 0 {
		t.Errorf("%v: %s", err, &out)
	}
}

// TestFewRequestsGetWords: a machine that asks again and again, until the words are those of another one, soon gets none, and "filch admit" ends.
func TestFewRequestsGetWords(t *testing.T) {
	d := &desk{out: io.Discard, me: admission.Party{Name: "ann-laptop"}, ended: make(chan string, maxRequests), crowded: make(chan struct{})}
	words := 0
	for i := range 3 * maxGuesses {
		here, there := net.Pipe()
		handled := make(chan struct{})
		go func() {
			defer close(handled)
			defer there.Close()
			d.handle(there)
		}()
		a, first := admission.NewAsker([admission.SeedSize]byte{byte(i)}, admission.Party{Name: "kitchen"})
		l := newLines(here)
		if err := l.send(first); err != nil {
			t.Fatal(err)
		}
		for a.Words() == "" && l.answer(a.Step) == nil {
		}
		if a.Words() != "" {
			words++
		}
		here.Close()
		<-handled
	}
	if words != maxGuesses {
		t.Errorf("%d requests got words", words)
	}
	if err := d.serve(t.Context(), nil); err == nil {
		t.Error("it goes on")
	}
}
