package gossip

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.ComputingTests(m)) }

// TestLibraryLines: lines of Serf and memberlist get the level of their importance.
func TestLibraryLines(t *testing.T) {
	for line, want := range map[string]slog.Level{
		"[DEBUG] memberlist: Stream connection from=x":                     slog.LevelDebug,
		"[INFO] serf: EventMemberJoin: a fd00::1":                          slog.LevelDebug,
		"[WARN] memberlist: Refuting a suspect message (from: b)":          slog.LevelDebug,
		"[ERR] memberlist: Failed fallback TCP ping: timeout 1s: EOF":      slog.LevelDebug,
		"[WARN] serf: something unheard of: 5":                             slog.LevelWarn,
		"[ERR] memberlist: Conflicting address for x. Mine: a:1 Theirs: b": slog.LevelError,
		"no mark at all": slog.LevelWarn,
		"[TRACE] serf: Rejected coordinate from x: y":                       slog.LevelDebug,
		"[WARN] memberlist: handler queue full, dropping message (4) from=": slog.LevelDebug,
	} {
		if got, _ := parseLibraryLine([]byte(line + "\n")); got != want {
			t.Errorf("%q has level %v, want %v", line, got, want)
		}
	}
	var out bytes.Buffer
	l := libraryLogger(slog.New(slog.NewTextHandler(&out, nil)))
	for i := range 100 {
		l.Printf("[WARN] serf: something unheard of: %d", i)
	}
	if lines := strings.Count(out.String(), "\n"); lines != 1 {
		t.Errorf("one kind of line is logged %d times at once", lines)
	}
}
