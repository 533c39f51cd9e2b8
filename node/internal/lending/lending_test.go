package lending

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/filchsched/filch/exec/task"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/internal/lending/policy"
	"github.com/filchsched/filch/steal/core"
)

func TestAHookThatHangsIsKilledAndCountsAsNo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events, announced []string
		began := time.Now()
		l := New("unused")
		l.Log = slog.New(slog.DiscardHandler)
		l.Announce = func(refusal string) { announced = append(announced, refusal) }
		l.Tell = func(e ...core.Event) error {
			events = append(events, fmt.Sprintf("%v %T%v", time.Since(began), e[0], e[0]))
			return nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		l.follow(ctx, policy.New(true), func(ctx context.Context) string {
			if since := time.Since(began); since > time.Second && since < 40*time.Second {
				<-ctx.Done()
			}
			return ""
		})
		const hung = "its --lend-while command did not answer within 2.5s"
		if want := []string{"0s proto.Lending{}", "4.5s proto.Lending{" + hung + "}", "34.5s proto.EvictPeers{}", "42.5s proto.Lending{}"}; !slices.Equal(events, want) {
			t.Errorf("the scheduler was told\n%q, want\n%q", events, want)
		}
		if want := []string{policy.Unanswered, "", hung, ""}; !slices.Equal(announced, want) {
			t.Errorf("the cluster was told\n%q, want\n%q", announced, want)
		}
	})
}

func FuzzFirstLine(f *testing.F) {
	for _, text := range []string{"", "\n on battery\nmore", "\x1b[31m\xff\u2028", strings.Repeat("é", 500)} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if line := firstLine(text); len(line) > gossipcore.MaxReasonLen || !utf8.ValidString(line) || strings.ContainsFunc(line, task.Unprintable) {
			t.Errorf("%q does not fit into a record", line)
		}
	})
}
