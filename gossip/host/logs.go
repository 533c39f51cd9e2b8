package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/gologshim"
)

// libp2p logs through package-level loggers that take their handler once. They
// get one that passes records on to the logger of the host that was made last.
var (
	libp2pLogTarget      atomic.Pointer[slog.Handler]
	installLibp2pHandler = sync.OnceFunc(func() { gologshim.SetDefaultHandler(libp2pHandler{}) })
)

func routeLibp2pLogs(l *slog.Logger) {
	h := l.Handler()
	libp2pLogTarget.Store(&h)
	installLibp2pHandler()
}

// libp2pHandler lowers the level of libp2p's messages by one: an
// error for libp2p, such as a peer without its protocol, is a
// warning or less for a node that goes on without it.
type libp2pHandler struct {
	decorate func(slog.Handler) slog.Handler // the effect of WithAttrs and WithGroup
}

const logLevelStep = 4 // the distance of slog's levels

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

// Enabled uses the current logger.
func (h libp2pHandler) Enabled(ctx context.Context, l slog.Level) bool {
	p := libp2pLogTarget.Load()
	return p != nil && (*p).Enabled(ctx, l-logLevelStep)
}

// Handle passes the record on.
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
