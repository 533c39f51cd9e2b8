package differential

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// A Verdict says how a correct history can be explained.
type Verdict int

// The package comment explains why Reordered is acceptable.
const (
	Local     Verdict = iota // the same programs could have had this history on one machine
	Reordered                // that is true only if remote commands read files as of their start
)

// Judge returns an error if the programs could not have had this history at home.
func Judge(h *History) (Verdict, error) {
	for i, run := range h.Runs {
		if run.Failure != "" {
			return 0, fmt.Errorf("%s failed although it could have run at home: %s", programName(i), run.Failure)
		}
	}
	if err := checkDates(h); err != nil {
		return 0, err
	}
	if newSearch(h, inOrder).succeeds() {
		return Local, nil
	}
	s := newSearch(h, splitByFile)
	if s.succeeds() {
		return Reordered, nil
	}
	return 0, errors.New("no local order explains the history; the longest one fails at " + s.obstacle)
}

// checkDates returns an error if the source was last edited before a remote command exited, and the command's output
// was built from earlier contents but is not older than the source.
func checkDates(h *History) error {
	lastEdit := 0
	for _, e := range h.Runs[editor].final().Events {
		if e.Op.Name == sourceFile && e.changes() {
			lastEdit = e.At
		}
	}
	source := h.Files[sourceFile]
	for i, run := range h.Runs {
		attempt := run.final()
		outdated := false
		for _, e := range attempt.Events {
			if e.Op.Kind == Read && e.Op.Name == sourceFile {
				outdated = e.Result.Data != source.Data
			}
		}
		if attempt.Remote && outdated && lastEdit < attempt.Ended && !h.Files[outputOf(i)].Modified.Before(source.Modified) {
			return fmt.Errorf("%s was built from an outdated source, but make would take it for up to date", outputOf(i))
		}
	}
	return nil
}

// inOrder keeps all events of a remote command in one sequence.
func inOrder(events []Event) [][]Event { return [][]Event{events} }

// splitByFile divides the events of a remote command into sequences that concern unrelated files. A rename or a link
// relates its two names, and a change under a lock file relates the changed file to the lock file. A sequence that
// changes nothing loses its locks, because it only reads the files as they were at the command's start.
func splitByFile(events []Event) (sequences [][]Event) {
	events = withoutReadsOfOwnAppends(events)
	parent := make(map[string]string)
	root := func(name string) string {
		for parent[name] != "" {
			name = parent[name]
		}
		return name
	}
	for _, e := range events {
		for _, other := range []string{e.Op.To, e.Op.Guard} {
			if e.changes() && other != "" && root(other) != root(e.Op.Name) {
				parent[root(other)] = root(e.Op.Name)
			}
		}
	}
	index := make(map[string]int)
	for _, e := range events {
		name := root(e.Op.Name)
		if _, known := index[name]; !known {
			index[name], sequences = len(sequences), append(sequences, nil)
		}
		sequences[index[name]] = append(sequences[index[name]], e)
	}
	for i, sequence := range sequences {
		if !changesFiles(sequence) {
			sequences[i] = slices.DeleteFunc(sequence, func(e Event) bool { return e.Op.Kind == Lock || e.Op.Kind == TryLock })
		}
	}
	return sequences
}

// withoutReadsOfOwnAppends leaves out the reads of files to which the command has appended before. Such a read lacks the
// lines that others have appended since the command's start, although those lines end up before the command's own.
func withoutReadsOfOwnAppends(events []Event) []Event {
	appended := make(map[string]bool)
	return slices.DeleteFunc(slices.Clone(events), func(e Event) bool {
		if e.Op.Kind == Open && e.Op.Flags&Append != 0 && e.Op.Guard == "" {
			appended[e.Op.Name] = true
		}
		return e.Op.Kind == Read && appended[e.Op.Name]
	})
}

// A thread is a sequence of events that must stay in order.
type thread struct {
	events []Event // those that the search has not placed yet
	run    *Run    // nil if the events happened at home
}

// window returns the earliest and the latest moment at which the thread's next event can have taken effect.
func (t *thread) window() (from, to int) {
	if t.run == nil {
		return t.events[0].At, t.events[0].At
	}
	return t.run.Submitted, t.run.Reported
}

// A search looks for an order of all events that the model accepts, depth first.
type search struct {
	history *History
	threads []thread
	visited map[string]bool

	deepest  int    // the length of the longest order so far
	obstacle string // the reason why that order could not be continued
}

// newSearch returns a search in which split divides the events of each remote command into threads.
func newSearch(h *History, split func([]Event) [][]Event) *search {
	s := &search{history: h, visited: make(map[string]bool), deepest: -1}
	for i := range h.Runs {
		run := &h.Runs[i]
		all := slices.DeleteFunc(slices.Clone(run.final().Events), func(e Event) bool { return h.isRefusedForRemoteAttempt(i, e) })
		if !run.final().Remote {
			s.threads = append(s.threads, thread{events: all})
			continue
		}
		for _, events := range split(all) {
			s.threads = append(s.threads, thread{events, run})
		}
	}
	return s
}

// isRefusedForRemoteAttempt reports whether an event of a program has found a lock taken that the home node may have held
// for a remote attempt of another program. It does so from the attempt's request until its results have been dealt with,
// even if they are then discarded.
func (h *History) isRefusedForRemoteAttempt(program int, e Event) bool {
	if e.Op.Kind != TryLock || e.Result.Err != errLocked {
		return false
	}
	isSameLock := func(op Op) bool { return (op.Kind == Lock || op.Kind == TryLock) && op.Name == e.Op.Name }
	hasBegunRemotely := func(a Attempt) bool { return a.Remote && a.Started < e.At }
	for i, run := range h.Runs {
		mayHold := slices.ContainsFunc(h.Scenario.Programs[i], isSameLock) && slices.ContainsFunc(run.Attempts, hasBegunRemotely)
		if i != program && mayHold && h.requestedAfter(program, e) < run.Reported {
			return true
		}
	}
	return false
}

// requestedAfter returns a moment before a program began the operation of e, which is recorded only when it has ended.
func (h *History) requestedAfter(program int, e Event) int {
	attempt := h.Runs[program].final()
	if i := slices.Index(attempt.Events, e); i > 0 {
		return attempt.Events[i-1].At
	}
	return attempt.Started
}

func (s *search) succeeds() bool {
	return s.extend(newModel(s.history.Scenario.Files, len(s.threads)), 0)
}

// extend reports whether the remaining events can follow the depth events that have led to m.
func (s *search) extend(m *model, depth int) bool {
	var key []byte
	for _, t := range s.threads {
		key = append(key, byte(len(t.events)))
	}
	if key = m.appendKey(key); s.visited[string(key)] {
		return false
	}
	s.visited[string(key)] = true
	candidates := s.candidates()
	if len(candidates) == 0 {
		s.deepest, s.obstacle = depth, "the files at the end"
		return m.matches(s.history.Files)
	}
	for _, i := range candidates {
		t, next := &s.threads[i], m.clone()
		events := t.events
		if !next.apply(i, &events[0]) {
			if depth > s.deepest {
				s.deepest, s.obstacle = depth, fmt.Sprintf("moment %d (%v -> %v)", events[0].At, events[0].Op, events[0].Result)
			}
			continue
		}
		t.events = events[1:]
		if s.extend(next, depth+1) {
			return true
		}
		t.events = events
	}
	return false
}

// candidates returns the threads that can go next because no other event has to precede theirs. The most urgent comes first.
func (s *search) candidates() (threads []int) {
	for i, t := range s.threads {
		if len(t.events) > 0 {
			threads = append(threads, i)
		}
	}
	if len(threads) == 0 {
		return nil
	}
	latest := func(i int) int {
		_, to := s.threads[i].window()
		return to
	}
	slices.SortStableFunc(threads, func(i, j int) int { return cmp.Compare(latest(i), latest(j)) })
	deadline := latest(threads[0])
	return slices.DeleteFunc(threads, func(i int) bool {
		from, _ := s.threads[i].window()
		return from > deadline
	})
}
