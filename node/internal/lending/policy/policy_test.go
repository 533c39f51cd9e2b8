package policy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// A hook returns the answer of a hook that starts at the given time, and how long it takes.
type hook func(start time.Duration) (refusal string, takes time.Duration)

// play runs a State for two minutes, and returns its changes and hand-backs with their times.
func play(t *testing.T, canFreeze bool, h hook) (log []string) {
	s, answerAt, answer := New(canFreeze), never, ""
	for {
		due, _ := s.Next()
		now := min(due, answerAt)
		if now > 2*time.Minute {
			return log
		}
		var e Effects
		if now == due {
			e = s.Tick(now)
		} else {
			e, answerAt = s.Answer(now, answer), never
		}
		if e.Changed {
			log = append(log, strings.TrimSpace(fmt.Sprintf("%v %s", now, s.Refusal())))
		}
		if e.HandBack {
			log = append(log, fmt.Sprintf("%v hand back", now))
		}
		if e.RunHook {
			if answerAt != never {
				t.Fatalf("at %v, a second hook starts", now)
			}
			var takes time.Duration
			answer, takes = h(now)
			answerAt = now + takes
		}
	}
}

func TestTheAnswersDecideWhetherTheNodeLends(t *testing.T) {
	// between returns a hook that says "yes" at once, except between two times in seconds.
	between := func(from, to int, refusal string, takes time.Duration) hook {
		return func(start time.Duration) (string, time.Duration) {
			if second := int(start.Seconds()); second < from || second >= to {
				return "", 0
			}
			return refusal, takes
		}
	}
	const hung = " its --lend-while command did not answer within 2.5s"
	for _, test := range []struct {
		name      string
		canFreeze bool
		hook      hook
		want      []string // a time without a text means "yes"
	}{
		{"always yes", true, between(0, 0, "", 0), []string{"0s"}},
		{"no from the start", true, between(0, 200, "busy", 0), []string{"0s busy"}},
		{"a short no", true, between(9, 37, "busy", 0), []string{"0s", "10s busy", "38s"}},
		{"a long no", true, between(9, 99, "busy", 0), []string{"0s", "10s busy", "40s hand back", "1m40s"}},
		{"without freezing", false, between(9, 19, "busy", 0), []string{"0s", "10s busy", "10s hand back", "20s"}},
		{"a hook that hangs for ever", true, between(9, 200, "", time.Hour), []string{"0s", "12.5s" + hung, "42.5s hand back"}},
		{"a yes that comes too late", true, between(9, 11, "", 5*time.Second), []string{"0s", "12.5s" + hung, "17s"}},
		{"a reason that keeps changing", true, func(start time.Duration) (string, time.Duration) { return "at " + start.String(), 0 },
			[]string{"0s at 0s", "1m0s at 1m0s", "2m0s at 2m0s"}},
	} {
		if got := play(t, test.canFreeze, test.hook); !slices.Equal(got, test.want) {
			t.Errorf("%s:\n got %q\nwant %q", test.name, got, test.want)
		}
	}
}
