//go:build amd64 || arm64

package files

import (
	"context"
	"path"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file keeps a command from seeing an effect without its cause. A directory is listed at its first access, so it may
// show a marker such as "ready" that was created after the command had started, while the command's other directories
// still have the data from before. Such a path is "ahead" of the command. From the moment at which the command accesses it,
// everything that had changed by the time of its listing is outdated for that command, as after Moment.Recheck. What the
// command has read earlier does not matter, because it could have read the same on the home node.
//
// The kernel caches nothing from a directory while that is ahead of any command, so the access is always noticed. It also
// means that such a directory needs no invalidation. That is essential, because a waiting lookup holds the kernel's lock on
// its directory, and an invalidation would wait for that lock.

const (
	// timestampLag is how far the kernel's clock for timestamps can be behind the real one.
	timestampLag = 10 * time.Millisecond
	// maxStatesAhead limits the later states of the files that are retained for one command. For further paths, the state is
	// requested only when the command accesses them, so more files count as outdated.
	maxStatesAhead = 16
)

// A laterState is the state of the home node's files just after an answer that is ahead of some commands.
type laterState struct {
	done   chan struct{} // closed when the other fields are set
	moment *tree.Moment
	err    error
}

// requestState asks the home node for its changes in the background.
func (s *Server) requestState() *laterState {
	state := &laterState{done: make(chan struct{})}
	s.goroutines.Go(func() {
		defer close(state.done)
		now, err := s.Begin(s.ctx)
		if err != nil {
			state.err = err
			return
		}
		state.moment = now.treeMoment
		now.End()
	})
	return state
}

// noteLateAnswers records which running commands the tree's new answers are ahead of. The caller holds s.mu, and has held it
// since the tree stored them.
func (s *Server) noteLateAnswers() {
	answers := s.tree.TakeLateAnswers()
	if len(answers) == 0 {
		return
	}
	if s.isBeginning {
		s.answersWhileBeginning = append(s.answersWhileBeginning, answers...)
	}
	var state *laterState
	for m := range s.moments {
		state = m.noteAhead(answers, state)
	}
}

// noteAhead records the answers that are ahead of the Moment's command. state is the laterState for these answers, or nil
// if there is none yet, and the result replaces it. The caller holds Server.mu.
func (m *Moment) noteAhead(answers []tree.LateAnswer, state *laterState) *laterState {
	home, ok := m.server.home.(Live)
	if !ok {
		return nil
	}
	o := &m.server.outdated
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, answer := range answers {
		isAhead := tree.MayBeAfter(answer.ChangedAt, m.knownUntil-int64(timestampLag))
		if _, isNoted := o.ahead[m][answer.Subject]; isNoted || !isAhead || home.MayStayOutdated(answer.Path) {
			continue
		}
		if o.ahead[m] == nil {
			o.ahead[m] = make(map[tree.Subject]*laterState)
		}
		o.isInUse.Store(true)
		if len(o.ahead[m]) >= maxStatesAhead {
			o.ahead[m][answer.Subject] = nil
			continue
		}
		if state == nil {
			state = m.server.requestState()
		}
		o.ahead[m][answer.Subject] = state
	}
	return state
}

// listingOf returns the Subject for the entries of a directory.
func listingOf(dir string) tree.Subject { return tree.Subject{Path: dir, IsListing: true} }

// isAhead reports whether a listing or a name is ahead of any command.
func (o *outdatedPaths) isAhead(at tree.Subject) bool {
	if !o.isInUse.Load() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, paths := range o.ahead {
		if _, ok := paths[at]; ok {
			return true
		}
	}
	return false
}

// noteAccess is called before a thread uses a listing or a name. If that is ahead of the thread's command, it marks what is
// outdated for the command. It returns the status for the request.
func (s *Server) noteAccess(c caller, at tree.Subject) fuse.Status {
	w := s.watcher.Load()
	if w == nil || !s.outdated.isAhead(at) {
		return fuse.OK
	}
	m := (*w).MomentOf(c.threadID)
	if m == nil {
		return fuse.OK
	}
	caughtUp := make(chan struct{})
	var err error
	s.goroutines.Go(func() {
		defer close(caughtUp)
		err = m.catchUp(s.ctx, *w, at)
	})
	if killed := c.wait(caughtUp); killed != nil {
		return s.reportFailure(c, at.Path, killed)
	}
	if err != nil {
		return s.reportFailure(c, at.Path, err)
	}
	return fuse.OK
}

// catchUp marks the paths that had changed when the home node answered for a path, if that is ahead of the command. It
// returns ErrOutdated if the command's use of one of them could not be noticed.
func (m *Moment) catchUp(ctx context.Context, w Watcher, at tree.Subject) error {
	m.catchUpMu.Lock()
	defer m.catchUpMu.Unlock()
	s, o := m.server, &m.server.outdated
	o.mu.Lock()
	state, isAhead := o.ahead[m][at]
	o.mu.Unlock()
	if !isAhead {
		return nil
	}
	if state == nil || state.wait(ctx) != nil { // the home node may have been away only for a while
		state = s.requestState()
	}
	if err := state.wait(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	differences := s.tree.Outdated(m.treeMoment, state.moment)
	s.mu.Unlock()
	var stale []tree.Stale
	for i := range differences {
		d := &differences[i]
		if s.home.(Live).MayStayOutdated(d.Path) || w.HasOwnVersion(m, d.Path, d.Was == nil) {
			continue
		}
		// A lookup may be waiting in a partial directory too, so the names that the kernel has from there cannot be invalidated.
		dir := path.Dir(d.Path)
		mayBeLocked := d.IsInPartialDir || !at.IsListing && dir == path.Dir(at.Path)
		if d.Was == nil && m.mayHaveMissed(d) || d.Was != nil && mayBeLocked {
			return &pathError{d.Path, ErrOutdated}
		}
		if mayBeLocked || o.isAhead(listingOf(dir)) {
			d.Dirs = nil
		}
		stale = append(stale, m.markDifference(d, byCausality)...)
	}
	s.invalidate(stale)
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.ahead[m], at)
	return nil
}

// wait returns nil once the state has arrived.
func (state *laterState) wait(ctx context.Context) error {
	select {
	case <-state.done:
		return state.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
