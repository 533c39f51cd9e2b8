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

// Serf and memberlist log lines like "[WARN] memberlist: …" for everyday events, such as a lost packet, a refuted
// suspicion or a failed member. A Cluster logs the important events itself, once. So routine lines are demoted to
// Debug. Only unexpected lines keep their level, and each kind of them is logged once a minute at most.

// routineLogPrefixes lists the beginnings of the lines that Serf and memberlist log in a healthy cluster on a real
// network.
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
	"serf: Intent queue depth", // caused by a burst of joins; the queue is bounded
	"serf: Bad state when leave",
	"serf: Shutdown without a Leave", // the node stopped abruptly, or Leave had not finished
	"serf: Rejected coordinate",
}

// libraryLogInterval is the minimum time between two warnings or errors of the same kind from Serf or memberlist.
const libraryLogInterval = time.Minute

// maxLibraryLogKinds limits how many kinds of log lines a libraryLogWriter remembers.
const maxLibraryLogKinds = 64

// A libraryLogWriter turns the log lines of Serf and memberlist into slog records.
type libraryLogWriter struct {
	log *slog.Logger

	mu         sync.Mutex
	lastLogged map[string]time.Time // when each kind of line was last logged, keyed by its first four words
}

func libraryLogger(l *slog.Logger) *log.Logger {
	return log.New(&libraryLogWriter{log: l, lastLogged: make(map[string]time.Time)}, "", 0)
}

// Write logs one line from Serf or memberlist, unless it is rate-limited.
func (w *libraryLogWriter) Write(line []byte) (int, error) {
	level, text := parseLibraryLine(line)
	ctx := context.Background()
	if w.log.Enabled(ctx, level) && (level < slog.LevelWarn || w.shouldLog(text)) {
		w.log.Log(ctx, level, text)
	}
	return len(line), nil
}

// parseLibraryLine returns the slog level and the text of a log line from Serf or memberlist.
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
	default: // TRACE, DEBUG, and INFO, which Serf logs for every join
		return slog.LevelDebug, s
	}
}

// shouldLog reports whether a line of this kind may be logged again. The kind is the line's first four words, because
// names and addresses come later.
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

// Names replaces member IDs in logs with the names that the members have announced. A member whose name is unknown
// appears as the last characters of its ID. All methods may be called concurrently, even while a Cluster's locks are
// held. The zero value is ready to use.
type Names struct{ byID sync.Map } // maps the text form of a peer.ID to a name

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

// maxLogTextLen limits the length of a logged string, in bytes. libp2p's errors can be very long, because they list
// each address that was tried.
const maxLogTextLen = 400

// peerIDPattern matches a peer ID that is not part of a multiaddr.
var peerIDPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|[^/\w])(12D3KooW[1-9A-HJ-NP-Za-km-z]{44})\b`) })

// formatForLog returns text as it should appear in the log: on one line, with names in place of IDs, and truncated.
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

// displayName returns a member's name, or the last characters of its ID if the name is unknown.
func (n *Names) displayName(id string) string {
	if name, ok := n.byID.Load(id); ok {
		return name.(string)
	}
	return "…" + id[max(0, len(id)-8):]
}

// A namingHandler is a slog.Handler that applies Names.formatForLog to the message and attributes of each record.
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
