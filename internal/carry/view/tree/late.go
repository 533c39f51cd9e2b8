package tree

import "math"

// A Subject is what an answer is about: the entries of the directory at Path, or the single entry that Path names.
type Subject struct {
	Path      string
	IsListing bool
}

// A LateAnswer is the first listing of a directory, or the first lookup of a name. It applies to all Moments, so it may show
// a command a change that was made after the command had started.
type LateAnswer struct {
	Subject
	// ChangedAt is the time of the latest change that the answer shows, like Entry.CTime.
	ChangedAt int64
}

// TakeLateAnswers returns the answers that the Tree has stored since the previous call.
func (t *Tree) TakeLateAnswers() []LateAnswer {
	answers := t.lateAnswers
	t.lateAnswers = nil
	return answers
}

// fillFirstListing stores the listing of a directory that no command has accessed yet.
func (t *Tree) fillFirstListing(f *dirVersion, dir string, l Folder) {
	changedAt := l.Own.CTime
	for i := range l.Entries {
		changedAt = max(changedAt, l.Entries[i].CTime)
	}
	if f.ino != 0 && f.ino != l.Own.Ino { // an ancestor was replaced, which leaves the times below it unchanged
		changedAt = math.MaxInt64
	}
	t.lateAnswers = append(t.lateAnswers, LateAnswer{Subject{Path: dir, IsListing: true}, changedAt})
	t.fillListing(f, l, nil)
}
