//go:build stepper

package deque

import (
	"fmt"
	"testing"

	"github.com/filchsched/filch/exec/stepper"
)

// A game is one owner and some thieves at a deque. The owner's stores go through a buffer.
type game struct {
	before  string // calls of the owner before the thieves start
	owner   string // calls of the owner; see match.play
	thieves string // calls of each thief, a word each; see match.rob
	fenced  bool
}

func (g game) String() string {
	return fmt.Sprintf("%q then %q, thieves %q, fenced %v", g.before, g.owner, g.thieves, g.fenced)
}

// A token is a child.
type token struct {
	name int
	ran  int
	by   string
	done stepper.Int32
	at   *Frame
}

func (k *token) String() string { return fmt.Sprintf("#%d", k.name) }

// A match is one run of a game.
type match struct {
	game
	d    *Deque
	all  []*token
	own  []*token          // not joined
	seen map[uint64]*token // by number
	busy bool              // the owner joins, and looks at the presence afterwards
	idle bool              // a thief has found nothing, and relies on the alarm
}

func (g game) program(s *stepper.Scene) {
	Fenced = g.fenced
	m := &match{game: g, d: New("deque", !g.fenced), seen: make(map[uint64]*token)}
	buffer := m.d.buffer
	m.d.buffer = nil // before the threads run
	m.play(g.before)
	m.d.buffer = buffer
	s.Go("owner", func() {
		m.play(g.owner)
		m.end()
	})
	if buffer != nil {
		s.Daemon("buffer", m.d.Drain)
	}
	word, n := "", 0
	for _, c := range g.thieves + " " {
		if c != ' ' {
			word += string(c)
			continue
		}
		if word != "" {
			n++
			name, calls := fmt.Sprint("thief", n), word
			s.Go(name, func() { m.rob(name, calls) })
		}
		word = ""
	}
	s.Finally(func() {
		for _, k := range m.all {
			if k.ran != 1 {
				stepper.Failf("lost: %v was spawned and never run", k)
			}
		}
	})
}

// play makes calls of the owner, by letter: + spawns a child, * one of another function; - joins the newest, o the
// oldest that was not joined; p takes the newest without a join.
func (m *match) play(calls string) {
	for _, c := range calls {
		switch c {
		case '+', '*':
			m.spawn(int(c))
		case 'p':
			m.pop()
		default:
			if len(m.own) == 0 {
				continue
			}
			i := 0
			if c == '-' {
				i = len(m.own) - 1
			}
			k := m.own[i]
			m.own = append(m.own[:i:i], m.own[i+1:]...)
			m.join(k)
		}
	}
}

func (m *match) spawn(kind int) {
	k := &token{name: len(m.all) + 1}
	stepper.Name(&k.done, "%v.done", k)
	m.all = append(m.all, k)
	alarmed := m.d.Spawn(k, kind)
	k.at = m.d.Last()
	if !alarmed && m.idle {
		stepper.Failf("silent: no thief hears of %v", k)
	}
	if alarmed {
		m.d.flush()
		if spilt := m.d.Attend(); spilt != nil {
			m.run(spilt, k, "owner")
			k.done.Store(1)
		}
		m.idle = false // now the owner looks at the presence
	}
	m.own = append(m.own, k)
}

func (m *match) join(k *token) {
	m.busy = true
	defer func() { m.busy = false }()
	switch m.d.Join(k.at) {
	case Unknown:
		stepper.Failf("lost: the owner joins %v, which the deque does not know", k)
	case Mine:
		m.run(nil, k, "owner")
	case Elsewhere:
		k.done.Await(func(n int32) bool { return n == 1 })
		m.d.flush()
		m.d.Release(k.at)
	}
}

// pop mirrors Ctx.runOwnChild.
func (m *match) pop() bool {
	m.busy = true
	defer func() { m.busy = false }()
	m.d.flush()
	f := m.d.Pop()
	if f == nil {
		return false
	}
	k := f.Child().(*token)
	m.run(f, k, "owner")
	for i, o := range m.own {
		if o == k {
			m.own = append(m.own[:i:i], m.own[i+1:]...)
			break
		}
	}
	return true
}

// end mirrors Ctx.endUnit.
func (m *match) end() {
	for m.pop() {
	}
	if m.d.flush(); m.d.Len() != 0 {
		stepper.Failf("empty: Len is %d at the end", m.d.Len())
	}
	m.d.Reset()
	if !m.d.Idle() || m.d.Next != 0 {
		stepper.Failf("empty: the deque is not as it was at first")
	}
}

// run runs a child, which must be that of the frame.
func (m *match) run(f *Frame, k *token, by string) {
	if f != nil && f.Child() != any(k) {
		stepper.Failf("mixed up: %s has the frame of %v with the child %v", by, k, f.Child())
	}
	if k.ran++; k.ran > 1 {
		stepper.Failf("once: %v was run by %s and by %s", k, k.by, by)
	}
	k.by = by
}

// rob makes calls of a thief: s steals; n looks at the oldest child, and t takes the one that the last n saw; a alerts
// the owner; i looks whether it can stop looking.
func (m *match) rob(name, calls string) {
	var number uint64
	for _, c := range calls {
		var f *Frame
		switch c {
		case 's':
			f = m.d.Steal()
		case 'a':
			m.d.Alert()
		case 'i':
			m.idle = m.d.Idle()
			for _, k := range m.own {
				if m.idle && !m.busy && k.ran == 0 {
					stepper.Failf("silent: %s has found nothing beside %v", name, k)
				}
			}
		case 'n':
			number, _ = m.d.Oldest()
			m.note(number)
		case 't':
			if f = m.d.StealAt(number); f != nil && f.Child() != any(m.seen[number]) {
				stepper.Failf("number: %s took %v for the number of %v", name, f.Child(), m.seen[number])
			}
		}
		if f != nil {
			k := f.Child().(*token)
			m.run(f, k, name)
			k.done.Store(1)
		}
	}
}

// note remembers the child of a number. No other thread runs between Oldest and this.
func (m *match) note(number uint64) {
	for _, f := range m.d.frames {
		if number == 0 || f == nil || f.number != number {
			continue
		}
		k := f.child.Peek().(*token)
		if old := m.seen[number]; old != nil && old != k {
			stepper.Failf("number: %v and %v have the same", old, k)
		}
		m.seen[number] = k
	}
}

// scripts returns all sequences of n of the letters that join no more children than there are.
func scripts(letters string, before, n int) (all []string) {
	if n == 0 {
		return []string{""}
	}
	for _, c := range letters {
		left := before - 1
		if c == '+' || c == '*' {
			left = before + 1
		}
		if left < 0 {
			continue
		}
		for _, rest := range scripts(letters, left, n-1) {
			all = append(all, string(c)+rest)
		}
	}
	return all
}

// games are all games of one size.
type games struct {
	letters string
	calls   int
	before  []string
	thieves string
	fenced  bool
}

func (size games) play(t *testing.T) {
	var sum stepper.Stats
	n := 0
	for _, before := range size.before {
		for _, owner := range scripts(size.letters, len(before), size.calls) {
			g := game{before, owner, size.thieves, size.fenced}
			t.Run(g.String(), func(t *testing.T) {
				sum.Add(stepper.Check(t, stepper.Options{}, g.program))
			})
			if n++; t.Failed() {
				t.FailNow() // one trace is enough
			}
		}
	}
	t.Logf("%+v: %d games, %v", size, n, sum)
}

// TestEachChildRunsOnce checks that each child in a deque runs exactly once, in every interleaving of the owner and its
// thieves.
func TestEachChildRunsOnce(t *testing.T) {
	for _, size := range []games{
		{"+-o", 3, []string{"", "+++"}, "s s", false},
		{"+-op*", 4, []string{"", "++"}, "ss", false},
		{"+-o", 5, []string{""}, "ss", false},
		{"+-o", 3, []string{"", "+++"}, "as s", false},
		{"+-", 2, []string{"++"}, "s s s", false},
		{"+-op*", 4, []string{"", "+++"}, "ss", true},
	} {
		size.play(t)
	}
}

// TestNoSpawnIsMissed: a thief that finds nothing hears of the next spawn.
func TestNoSpawnIsMissed(t *testing.T) {
	for _, size := range []games{
		{"+-", 4, []string{"", "+"}, "i", false},
		{"+-o", 3, []string{"", "++"}, "si", false},
		{"+-", 3, []string{"", "+"}, "i i", false},
	} {
		size.play(t)
	}
}

func TestANumberNamesOneChild(t *testing.T) {
	for _, size := range []games{
		{"+-o", 3, []string{"", "++"}, "nt", false},
		{"+-o", 3, []string{"", "++", "+++"}, "nts", false},
		{"+-o", 2, []string{"+", "++"}, "nt nt", false},
		{"+-o", 3, []string{"", "+++"}, "nt s", true},
	} {
		size.play(t)
	}
}
