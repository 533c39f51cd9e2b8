package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Serf and memberlist log lines like "[WARN] memberlist: …" for everyday
// events: a lost packet, a refuted suspicion, a failed member. A Cluster logs the important ones
// itself, once. So only unexpected lines keep their level, and each
// kind of them appears once a minute.

// routineLogPrefixes are beginnings of lines that a healthy cluster on a real network logs.
var routineLogPrefixes = []string{
	"memberlist: Refuting",
	"memberlist: Was able to connect to",
	"memberlist: Failed fallback TCP ping",
	"memberlist: Failed UDP ping",
	"memberlist: Failed to send",
	"memberlist: Failed to read remote state",
	"memberlist: Failed to receive",
	"memberlist: Failed to push local state",
	"memberlist: failed to receive",
	"memberlist: Push/Pull with",
	"memberlist: Got ping for unexpected node",
	"memberlist: ignoring alive message", // tags.go logs the reason
	"memberlist: handler queue full",
	"memberlist: Too many pending push/pull requests",
	"serf: timeout while waiting for graceful leave",
	"serf: timeout waiting for leave broadcast",
	"serf: Intent queue depth", // a burst of joins; the queue is bounded
	"serf: Bad state when leave",
	"serf: Shutdown without a Leave", // a crash, or an earlier call of Leave
	"serf: Rejected coordinate",
}

// libraryLogInterval is how often a line of one kind is logged.
const libraryLogInterval = time.Minute

// maxLibraryLogKinds bounds the remembered kinds.
const maxLibraryLogKinds = 64

// libraryLogWriter turns lines of the libraries' loggers into records of slog.
type libraryLogWriter struct {
	log *slog.Logger

	mu         sync.Mutex
	lastLogged map[string]time.Time // by kind: the beginning of the line
}

func libraryLogger(l *slog.Logger) *log.Logger {
	return log.New(&libraryLogWriter{log: l, lastLogged: make(map[string]time.Time)}, "", 0)
}

// Write takes one line.
func (w *libraryLogWriter) Write(line []byte) (int, error) {
	level, text := parseLibraryLine(line)
	ctx := context.Background()
	if w.log.Enabled(ctx, level) && (level < slog.LevelWarn || w.shouldLog(text)) {
		w.log.Log(ctx, level, text)
	}
	return len(line), nil
}

// parseLibraryLine finds a line's level and text.
func parseLibraryLine(line []byte) (slog.Level, string) {
	mark, text, ok := bytes.Cut(bytes.TrimSpace(line), []byte("] "))
	s := string(text)
	if !ok || len(mark) == 0 || mark[0] != '[' {
		return slog.LevelWarn, string(bytes.TrimSpace(line))
	}
	for _, e := range routineLogPrefixes {
		if strings.HasPrefix(s, e) {
			return slog.LevelDebug, s
		}
	}
	switch string(mark[1:]) {
	case "ERR", "ERROR":
		return slog.LevelError, s
	case "WARN":
		return slog.LevelWarn, s
	default: // TRACE, DEBUG, and INFO, which has a line for each join
		return slog.LevelDebug, s
	}
}

// shouldLog reports whether a line of this kind may be logged again. Its kind is its first few
// words: names and addresses come later.
func (w *libraryLogWriter) shouldLog(text string) bool {
	words := strings.SplitN(text, " ", 5)
	kind := strings.Join(words[:min(4, len(words))], " ")
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if last, ok := w.lastLogged[kind]; ok && now.Sub(last) < libraryLogInterval {
		return false
	}
	if len(w.lastLogged) >= maxLibraryLogKinds {
		clear(w.lastLogged)
	}
	w.lastLogged[kind] = now
	return true
}

// Names replaces member IDs in the log by announced names. A member without a known name appears as the end of its ID.
// All methods may be called concurrently, also with a Cluster's locks held. The zero value is ready.
type Names struct{ byID sync.Map } // of string, by peer.ID as text

// Logger returns a logger that writes names in place of peer IDs, and shortens long texts.
func (n *Names) Logger(l *slog.Logger) *slog.Logger {
	return slog.New(&namingHandler{Handler: l.Handler(), names: n})
}

func (n *Names) set(id peer.ID, name string) {
	if name != "" {
		n.byID.Store(id.String(), name)
	}
}

func (n *Names) forget(id peer.ID) { n.byID.Delete(id.String()) }

func (n *Names) has(id peer.ID) bool {
	_, ok := n.byID.Load(id.String())
	return ok
}

// maxLogTextLen bounds a text in the log, in bytes. libp2p's errors list each address that was tried, with the reason.
const maxLogTextLen = 400

// peerIDPattern is a peer ID that is not a part of an address.
var peerIDPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|[^/\w])(12D3KooW[1-9A-HJ-NP-Za-km-z]{44})\b`) })

// formatForLog returns a text as it appears in the log: on one line, with names in place of IDs, and shortened.
func (n *Names) formatForLog(text string) string {
	text = peerIDPattern().ReplaceAllStringFunc(text, func(found string) string {
		at := strings.Index(found, "12D3KooW")
		return found[:at] + n.displayName(found[at:])
	})
	if strings.Contains(text, "\n") {
		text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == '\n' }), "; ")
	}
	if len(text) > maxLogTextLen {
		text = fmt.Sprintf("%s… (%d bytes more)", strings.ToValidUTF8(text[:maxLogTextLen], ""), len(text)-maxLogTextLen)
	}
	return text
}

// displayName returns a member's name, or the end of its ID.
func (n *Names) displayName(id string) string {
	if name, ok := n.byID.Load(id); ok {
		return name.(string)
	}
	return "…" + id[max(0, len(id)-8):]
}

// A namer is a slog.Handler that applies plain to each text.
type namingHandler struct {
	slog.Handler
	names *Names
}

// Handle implements slog.Handler.
func (h *namingHandler) Handle(ctx context.Context, r slog.Record) error {
	plain := slog.NewRecord(r.Time, r.Level, h.names.formatForLog(r.Message), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		plain.AddAttrs(h.formatAttr(a))
		return true
	})
	return h.Handler.Handle(ctx, plain)
}

func (h *namingHandler) formatAttr(a slog.Attr) slog.Attr {
	switch v := a.Value.Any().(type) {
	case peer.ID:
		a.Value = slog.StringValue(h.names.displayName(v.String()))
	case string:
		a.Value = slog.StringValue(h.names.formatForLog(v))
	case error:
		a.Value = slog.StringValue(h.names.formatForLog(v.Error()))
	}
	return a
}

// WithAttrs implements slog.Handler.
func (h *namingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &namingHandler{Handler: h.Handler.WithAttrs(attrs), names: h.names}
}

// WithGroup implements slog.Handler.
func (h *namingHandler) WithGroup(name string) slog.Handler {
	return &namingHandler{Handler: h.Handler.WithGroup(name), names: h.names}
}
