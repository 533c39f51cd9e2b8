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
// still have the data from before. Such a listing is "ahead" of the command. Once the command sees a later change in it,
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

// An answerAhead is an answer of the home node that may show a command a change from after its start.
type answerAhead struct {
	tree.LateAnswer
	state *laterState // nil beyond maxStatesAhead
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
		if o.ahead[m][answer.Subject] != nil || !m.mayPredate(answer.ChangedAt) || home.MayStayOutdated(answer.Path) {
			continue
		}
		ahead := &answerAhead{LateAnswer: answer}
		if len(o.ahead[m]) < maxStatesAhead {
			if state == nil {
				state = m.server.requestState()
			}
			ahead.state = state
		}
		if o.ahead[m] == nil {
			o.ahead[m] = make(map[tree.Subject]*answerAhead)
		}
		o.ahead[m][answer.Subject] = ahead
		o.uncached[answer.Subject]++
		o.isInUse.Store(true)
	}
	return state
}

// mayPredate reports whether the Moment may be older than a change with the given timestamp.
func (m *Moment) mayPredate(changedAt int64) bool {
	return tree.MayBeAfter(changedAt, m.knownUntil-int64(timestampLag))
}

// listingOf returns the Subject for the entries of a directory.
func listingOf(dir string) tree.Subject { return tree.Subject{Path: dir, IsListing: true} }

// isUncached reports whether the kernel must not cache a name, or anything from a listing.
func (o *outdatedPaths) isUncached(at tree.Subject) bool {
	if !o.isInUse.Load() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.uncached[at] > 0
}

// releaseUncached drops one of the reasons for which a Subject is not cached. The caller holds o.mu.
func (o *outdatedPaths) releaseUncached(at tree.Subject) {
	o.uncached[at]--
	if o.uncached[at] == 0 {
		delete(o.uncached, at)
	}
}

// noteLookup is like noteAccess for a lookup in a directory. n is its result, or nil for a missing name.
func (s *Server) noteLookup(c caller, dir, at string, n *tree.Node) fuse.Status {
	changeShown := func(answer *tree.LateAnswer) int64 {
		switch {
		case n != nil:
			return answer.ChangeShownBy(n.Entry)
		case c.currentPathSyscall().writesWhetherOrNotItExists():
			return 0
		}
		return answer.ChangeShownBy(nil)
	}
	if status := s.noteAccess(c, listingOf(dir), changeShown); status != fuse.OK {
		return status
	}
	return s.noteAccess(c, tree.Subject{Path: at}, changeShown)
}

// noteListing is like noteAccess for reading a directory.
func (s *Server) noteListing(c caller, dir string) fuse.Status {
	return s.noteAccess(c, listingOf(dir), func(answer *tree.LateAnswer) int64 { return answer.ChangedAt })
}

// noteAccess is called before a thread uses a listing or a name. If that shows the thread a change from after the start of its
// command, it marks what is outdated for the command. It returns the status for the request.
func (s *Server) noteAccess(c caller, at tree.Subject, changeShown func(*tree.LateAnswer) int64) fuse.Status {
	w, o := s.watcher.Load(), &s.outdated
	if w == nil || !o.isUncached(at) {
		return fuse.OK
	}
	m := (*w).MomentOf(c.threadID)
	o.mu.Lock()
	ahead := o.ahead[m][at]
	if ahead == nil {
		o.mu.Unlock()
		return fuse.OK
	}
	o.uncached[at]++ // another thread may catch up first, and must not invalidate names behind this thread's lock
	o.mu.Unlock()
	defer func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.releaseUncached(at)
	}()
	if !m.mayPredate(changeShown(&ahead.LateAnswer)) {
		return fuse.OK
	}
	caughtUp := make(chan struct{})
	var err error
	s.goroutines.Go(func() {
		defer close(caughtUp)
		err = m.catchUp(s.ctx, *w, c.threadID, at)
	})
	if killed := c.wait(caughtUp); killed != nil {
		return s.reportFailure(c, at.Path, killed)
	}
	if err != nil {
		return s.reportFailure(c, at.Path, err)
	}
	return fuse.OK
}

// catchUp marks the paths that had changed when the home node answered for a Subject, if that is still ahead of the command.
// thread is the one that is waiting.
func (m *Moment) catchUp(ctx context.Context, w Watcher, thread uint32, at tree.Subject) error {
	m.catchUpMu.Lock()
	defer m.catchUpMu.Unlock()
	s, o := m.server, &m.server.outdated
	o.mu.Lock()
	ahead := o.ahead[m][at]
	o.mu.Unlock()
	if ahead == nil {
		return nil
	}
	state := ahead.state
	if state == nil || state.wait(ctx) != nil { // the home node may have been away only for a while
		state = s.requestState()
	}
	if err := state.wait(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	differences := s.tree.Outdated(m.treeMoment, state.moment)
	s.mu.Unlock()
	if err := m.markCauses(w, thread, at, differences); err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !m.hasEnded {
		delete(o.ahead[m], at)
		o.releaseUncached(at)
	}
	return nil
}

// markCauses marks the changes that may have preceded what a thread sees of a Subject. It returns ErrOutdated if the command's
// use of one of them could not be noticed.
func (m *Moment) markCauses(w Watcher, thread uint32, at tree.Subject, differences []tree.Difference) error {
	s := m.server
	var stale []tree.Stale
	var missed []string
	for i := range differences {
		d := &differences[i]
		if s.home.(Live).MayStayOutdated(d.Path) || w.HasOwnVersion(m, d.Path) {
			continue
		}
		dir, wasMissed := path.Dir(d.Path), d.Was == nil && m.mayHaveMissed(d)
		// A lookup may be waiting in a partial directory too, so the names that the kernel has from there cannot be invalidated.
		mayBeLocked := d.IsInPartialDir || !at.IsListing && dir == path.Dir(at.Path)
		// A working directory needs no lookup. If it is gone and was never listed, then its first use fails for that reason.
		mayBeWorkingDir := d.Was != nil && d.Was.Type() == tree.TypeFolder && (d.Now != nil || d.WasListed)
		if mayBeLocked && (d.Was != nil || wasMissed) || mayBeWorkingDir {
			return &pathError{d.Path, ErrOutdated}
		}
		if mayBeLocked || s.outdated.isUncached(listingOf(dir)) {
			d.Dirs = nil
		}
		if wasMissed {
			missed = append(missed, d.Path)
		}
		stale = append(stale, m.markDifference(d, byCausality)...)
	}
	s.invalidate(stale)
	if obstacle := w.ForgetMisses(thread, missed); obstacle != "" {
		return &pathError{obstacle, ErrOutdated}
	}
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
