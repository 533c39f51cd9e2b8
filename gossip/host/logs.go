package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/gologshim"
)

// libp2p logs through package-level loggers whose handler can be set only once. So they get a handler that forwards
// each record to the logger of the most recently created host.
var (
	libp2pLogTarget      atomic.Pointer[slog.Handler]
	installLibp2pHandler = sync.OnceFunc(func() { gologshim.SetDefaultHandler(libp2pHandler{}) })
)

func routeLibp2pLogs(l *slog.Logger) {
	h := l.Handler()
	libp2pLogTarget.Store(&h)
	installLibp2pHandler()
}

// libp2pHandler lowers libp2p's log records by one level. What libp2p calls an error, such as a peer that lacks a
// protocol, is at most a warning for a node that carries on without that peer.
type libp2pHandler struct {
	decorate func(slog.Handler) slog.Handler // replays the calls of WithAttrs and WithGroup
}

const logLevelStep = 4 // the difference between adjacent slog levels

func (h libp2pHandler) target() slog.Handler {
	p := libp2pLogTarget.Load()
	if p == nil {
		return slog.DiscardHandler
	}
	if h.decorate == nil {
		return *p
	}
	return h.decorate(*p)
}

// Enabled reports whether the current logger accepts the lowered level.
func (h libp2pHandler) Enabled(ctx context.Context, l slog.Level) bool {
	p := libp2pLogTarget.Load()
	return p != nil && (*p).Enabled(ctx, l-logLevelStep)
}

// Handle lowers the record's level and forwards it to the current logger.
func (h libp2pHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level -= logLevelStep
	return h.target().Handle(ctx, r)
}

// WithAttrs adds attributes to every record.
func (h libp2pHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.wrap(func(n slog.Handler) slog.Handler { return n.WithAttrs(attrs) })
}

// WithGroup puts every record's attributes into a group.
func (h libp2pHandler) WithGroup(name string) slog.Handler {
	return h.wrap(func(n slog.Handler) slog.Handler { return n.WithGroup(name) })
}

func (h libp2pHandler) wrap(f func(slog.Handler) slog.Handler) slog.Handler {
	before := h.decorate
	return libp2pHandler{decorate: func(n slog.Handler) slog.Handler {
		if before != nil {
			n = before(n)
		}
		return f(n)
	}}
}
