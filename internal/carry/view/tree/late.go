package tree

import "math"

// A Subject is what an answer is about: the entries of the directory at Path, or the single entry that Path names.
type Subject struct {
	Path      string
	IsListing bool
}

// A LateAnswer is the first listing of a directory, or the first lookup of a name. It applies to all Moments, so it may show
// a command a change that was made after the command had started. Its times are like Entry.CTime.
type LateAnswer struct {
	Subject
	ChangedAt int64 // the time of the latest change that the answer shows

	// These are set for a listing.
	removedAt    int64 // see Folder.NoRemovalSince
	isOfOtherDir bool  // an ancestor was replaced, which leaves the times below it unchanged
}

// ChangeShownBy returns the time of the latest change that a lookup reveals. e is its result, or nil for a missing name.
func (a *LateAnswer) ChangeShownBy(e *Entry) int64 {
	switch {
	case !a.IsListing || a.isOfOtherDir:
		return a.ChangedAt
	case e == nil || e == &whiteout:
		return a.removedAt
	case e.Type() == TypeFolder && e.BirthTime != 0: // it was created or moved here; the changes inside it have their own answer
		return max(e.BirthTime, min(e.CTime, a.removedAt))
	}
	return e.CTime
}

// TakeLateAnswers returns the answers that the Tree has stored since the previous call.
func (t *Tree) TakeLateAnswers() []LateAnswer {
	answers := t.lateAnswers
	t.lateAnswers = nil
	return answers
}

// noteLateLookup records the answer for a single name.
func (t *Tree) noteLateLookup(at string, changedAt int64) {
	t.lateAnswers = append(t.lateAnswers, LateAnswer{Subject: Subject{Path: at}, ChangedAt: changedAt})
}

// fillFirstListing stores the listing of a directory that no command has accessed yet.
func (t *Tree) fillFirstListing(f *dirVersion, dir string, l Folder) {
	answer := LateAnswer{
		Subject: Subject{Path: dir, IsListing: true}, ChangedAt: l.Own.CTime,
		removedAt: l.Own.CTime, isOfOtherDir: f.ino != 0 && f.ino != l.Own.Ino,
	}
	if l.NoRemovalSince != 0 {
		answer.removedAt = min(l.NoRemovalSince, l.Own.CTime)
	}
	for i := range l.Entries {
		answer.ChangedAt = max(answer.ChangedAt, l.Entries[i].CTime)
	}
	if answer.isOfOtherDir {
		answer.ChangedAt = math.MaxInt64
	}
	t.lateAnswers = append(t.lateAnswers, answer)
	t.fillListing(f, l, nil)
}
