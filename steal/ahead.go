package steal

import (
	"context"
	"slices"

	"github.com/filchsched/filch/steal/core"
)

// fetchInputsAhead passes the tasks whose inputs the core wants early to Config.FetchAhead, and cancels the calls for tasks
// that this process no longer holds. A task whose description has not arrived yet is found at a later call. The tasks
// of local jobs are passed without a description.
func (l *loop) fetchInputsAhead() {
	wanted := l.core.TasksToFetchAhead()
	for p, cancel := range l.aheadFetches {
		if len(l.core.HeldOf(p)) == 0 && !slices.Contains(wanted, p) {
			cancel()
			delete(l.aheadFetches, p)
		}
	}
	if l.config.FetchAhead == nil {
		return
	}
	for _, p := range wanted {
		if l.aheadFetches[p] != nil {
			continue
		}
		from := l.grantorOf(p)
		header, bodies, missing, noHeader := l.bodies.get(bodyKey{from, p.Job}, p.Span)
		if p.Job.Home != l.config.Core.ID && (missing.Len() > 0 || noHeader) {
			continue
		}
		ctx, cancel := context.WithCancel(l.Driver.ctx)
		l.aheadFetches[p] = cancel
		r := Run{Run: core.Run{Piece: p, From: from}, Header: header, Bodies: bodies}
		l.goUnlessStopped(func() { l.config.FetchAhead(ctx, r) })
	}
}
