package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// A Scenario is the input of one test.
type Scenario struct {
	Seed     uint64
	Files    map[string]File // the files at the start
	Programs [][]Op          // the editor's program, followed by those of the commands
	Jobs     []int           // for each command, which run of filch it belongs to: 0, 1 or smallDiskJob
	Schedule []Step
}

// WithReadWriteLocks returns s with the lock file always opened for reading and writing. NFS refuses other locks, as the
// manual of flock(2) explains, and the model does not.
func (s Scenario) WithReadWriteLocks() Scenario {
	s.Programs = slices.Clone(s.Programs)
	for i := range s.Programs {
		s.Programs[i] = slices.Clone(s.Programs[i])
		for k := range s.Programs[i] {
			if op := &s.Programs[i][k]; op.Kind == Open && op.Name == lockFile {
				op.Flags = op.Flags&^WriteOnly | ReadWrite
			}
		}
	}
	return s
}

// editor is the index of the program that always runs at home, outside of filch.
const editor = 0

// smallDiskJob is the run of filch that prefers the node with a small disk. It has the commands that fill their disk.
const smallDiskJob = 2

// A Step is one entry of a schedule.
type Step struct {
	Action  Action
	Program int
	Pause   time.Duration // follows the step, so that the next ones may coincide with a commit
}

// An Action is what a Step does with its program.
type Action int

// The actions, in the order in which a command meets them.
const (
	Submit    Action = iota // hands the command to filch
	SubmitAll               // hands all commands to filch as one job; it replaces their Submit steps
	Advance                 // lets it perform one more operation, or exit after its last one
	Await                   // waits until filch reports its end
)

// Files with a special role. The others are called a, b and c.
const (
	lockFile   = "lock"   // guards other files, and is never renamed or removed
	journal    = "wal"    // may be removed only under an exclusive lock, like the write-ahead log of SQLite
	sourceFile = "source" // is changed only by the editor; commands build their own outputs from it
)

// newMode is the mode of new files.
const newMode = 0o644

func outputOf(program int) string { return fmt.Sprint("output", program) }

// Limits of a scenario. The search of the oracle grows exponentially with maxAtOnce.
const (
	maxCommands = 4
	maxAtOnce   = 3
	maxPause    = 15 * time.Millisecond
)

// A generator makes the programs of one scenario.
type generator struct {
	*rand.Rand
	names   []string // the files that all programs use
	locking Flags    // Fcntl or nothing
	program int      // the program that is being made
	lines   int      // how many different lines there are so far
}

// An idiom returns a few operations that belong together, such as those of "echo >> file".
type idiom func(*generator) []Op

// A theme is a set of idioms. A scenario draws from only one or two themes, because faults that need the same idiom several
// times are rare in an even mixture of all (Groce et al., "Swarm Testing").
type theme struct {
	name   string
	idioms []idiom
}

var themes = []theme{
	{"write", []idiom{(*generator).read, (*generator).rewrite, (*generator).patch, (*generator).replace}},
	{"append", []idiom{(*generator).read, (*generator).append, (*generator).append}},
	{"names", []idiom{(*generator).read, (*generator).rename, (*generator).link, (*generator).remove, (*generator).rewrite}},
	{"attributes", []idiom{(*generator).stat, (*generator).chmod, (*generator).setTime, (*generator).patch}},
	{"cache", []idiom{(*generator).quietEdit}},
	{"map", []idiom{(*generator).read, (*generator).mapped, (*generator).patchKeepingTime}},
	{"lock", []idiom{(*generator).incrementLocked}},
	{"lockfile", []idiom{(*generator).incrementGuarded}},
	{"database", []idiom{(*generator).database}},
	{"build", []idiom{(*generator).build}},
	{"disk", []idiom{(*generator).read, (*generator).rewriteCrowded}},
}

// mainTheme returns the theme that the scenario of a seed always has.
func mainTheme(seed uint64) theme { return themes[seed%uint64(len(themes))] }

// Generate returns the scenario of a seed.
func Generate(seed uint64) Scenario {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	g.names = []string{"a", "b", "c"}[:1+g.IntN(3)]
	g.locking = pick(g, 0, Fcntl)
	idioms := mainTheme(seed).idioms
	if g.IntN(2) == 0 {
		idioms = slices.Concat(idioms, pick(g, themes...).idioms)
	}
	s := Scenario{Seed: seed, Files: make(map[string]File), Programs: make([][]Op, 3+g.IntN(maxCommands-1))}
	for _, name := range append([]string{sourceFile, lockFile}, g.names...) {
		if name == sourceFile || g.IntN(6) > 0 {
			s.Files[name] = File{Data: g.line(), Mode: newMode, Time: 1}
		}
	}
	usual := g.IntN(2)
	for g.program = range s.Programs {
		s.Jobs = append(s.Jobs, pick(g, usual, usual, usual, 1-usual))
		count := 1 + g.IntN(2)
		if g.program == editor {
			count++
		}
		for range count {
			s.Programs[g.program] = append(s.Programs[g.program], pick(g, idioms...)(g)...)
		}
		if slices.ContainsFunc(s.Programs[g.program], func(op Op) bool { return op.Flags&Crowded != 0 }) {
			s.Jobs[g.program] = smallDiskJob
		}
	}
	s.Schedule = g.schedule(s.Programs)
	return s
}

// InOneJob returns the scenario with a schedule that submits all commands at once. "filch submit" cannot add a command
// to a job later.
func (s Scenario) InOneJob() Scenario {
	isSubmit := func(step Step) bool { return step.Action == Submit }
	s.Schedule = slices.Clone(s.Schedule)
	s.Schedule[slices.IndexFunc(s.Schedule, isSubmit)].Action = SubmitAll
	s.Schedule = slices.DeleteFunc(s.Schedule, isSubmit)
	return s
}

// WithEditorFirst returns the scenario with a schedule in which the editor ends before the first command is submitted.
func (s Scenario) WithEditorFirst() Scenario {
	var edits, others []Step
	for _, step := range s.Schedule {
		if step.Program == editor {
			edits = append(edits, step)
		} else {
			others = append(others, step)
		}
	}
	s.Schedule = append(edits, others...)
	return s
}

// commands returns the indices of all programs but the editor's.
func (s Scenario) commands() (programs []int) {
	for program := editor + 1; program < len(s.Programs); program++ {
		programs = append(programs, program)
	}
	return programs
}

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) name() string { return pick(g, g.names...) }

// line returns new contents. The numbers are far enough apart that increments never reach the next one.
func (g *generator) line() string {
	g.lines++
	return line(100 * g.lines)
}

// opened returns ops between an Open and a Close of a file. Those without a name of their own act on that file.
func opened(name string, flags Flags, ops ...Op) []Op {
	ops = slices.Concat([]Op{{Kind: Open, Flags: flags, Skip: len(ops) + 1}}, ops, []Op{{Kind: Close}})
	for i := range ops {
		if ops[i].Name == "" {
			ops[i].Name = name
		}
	}
	return ops
}

// guarded returns ops under a lock on the lock file, which is opened as flock(1), a shell or a library would open it.
func (g *generator) guarded(kind Kind, flags Flags, ops ...Op) []Op {
	access := ReadWrite
	if g.locking != Fcntl {
		access = pick(g, 0, WriteOnly|Truncate, ReadWrite)
	}
	return guardedBy(Op{Kind: kind, Flags: flags | g.locking}, access, ops)
}

func guardedBy(lock Op, access Flags, ops []Op) []Op {
	for i := range ops {
		ops[i].Guard = lockFile
	}
	lock.Skip = len(ops)
	ops = opened(lockFile, access|Create, append([]Op{lock}, ops...)...)
	for i := range ops {
		if ops[i].Name == lockFile {
			ops[i].Slot = 1
		}
	}
	return ops
}

func (g *generator) write() Op { return Op{Kind: Write, Data: g.line()} }

func (g *generator) read() []Op { return opened(g.name(), 0, Op{Kind: Read}) }

func (g *generator) rewrite() []Op { return opened(g.name(), WriteOnly|Create|Truncate, g.write()) }

// rewriteCrowded imitates a script that ignores a failed write, and deletes its scratch file before it ends.
func (g *generator) rewriteCrowded() []Op {
	return opened(g.name(), WriteOnly|Create|Truncate, Op{Kind: Write, Flags: Crowded, Data: g.line()})
}

func (g *generator) patch() []Op { return opened(g.name(), ReadWrite, g.write()) }

func (g *generator) append() []Op { return opened(g.name(), WriteOnly|Create|Append, g.write()) }

func (g *generator) patchKeepingTime() []Op { return g.patchFileKeepingTime(g.name()) }

// patchFileKeepingTime changes a file and restores its first time, so that neither its size nor its time shows the change.
func (g *generator) patchFileKeepingTime(name string) []Op {
	return append(opened(name, ReadWrite, g.write()), Op{Kind: SetTime, Name: name, Time: 1})
}

// quietEdit reads a file in a command. In the editor, it changes that file in a way that a cache can overlook.
func (g *generator) quietEdit() []Op {
	if g.program != editor {
		return opened(g.names[0], 0, Op{Kind: Read})
	}
	return pick(g, g.mapFile, g.patchFileKeepingTime)(g.names[0])
}

func (g *generator) replace() []Op {
	temporary := fmt.Sprint("temporary", g.program)
	return append(opened(temporary, WriteOnly|Create|Truncate, g.write()), Op{Kind: Rename, Name: temporary, To: g.name()})
}

// twoNames returns an operation from one name to another, which is sometimes a name that is not in use at the start.
func (g *generator) twoNames(kind Kind) []Op {
	names := append([]string{"d"}, g.names...)
	order := g.Perm(len(names))
	return []Op{{Kind: kind, Name: names[order[0]], To: names[order[1]]}}
}

func (g *generator) rename() []Op { return g.twoNames(Rename) }

func (g *generator) link() []Op { return g.twoNames(Link) }

func (g *generator) remove() []Op { return []Op{{Kind: Remove, Name: g.name()}} }

func (g *generator) stat() []Op { return []Op{{Kind: Stat, Name: g.name()}} }

func (g *generator) chmod() []Op {
	return []Op{{Kind: Chmod, Name: g.name(), Mode: pick[uint32](g, 0o600, 0o640, newMode, 0o755)}}
}

func (g *generator) setTime() []Op {
	return []Op{{Kind: SetTime, Name: g.name(), Time: Time(1 + g.IntN(fixedTimes))}}
}

func (g *generator) mapped() []Op { return g.mapFile(g.name()) }

// mapFile stores into a mapping twice. The kernel updates the file's time only for the first store.
func (g *generator) mapFile(name string) []Op {
	ops := opened(name, ReadWrite, Op{Kind: Map}, Op{Kind: Store, Data: g.line()}, Op{Kind: Store, Data: g.line()})
	ops[len(ops)-1].Kind = Unmap
	return ops
}

// incrementLocked increments a counter under a lock on the counter's own file.
func (g *generator) incrementLocked() []Op {
	return opened(g.name(), ReadWrite|Create, Op{Kind: Lock, Flags: g.locking}, Op{Kind: Read}, Op{Kind: Increment})
}

// incrementGuarded increments a counter under the lock file. The counter is closed between the read and the write.
func (g *generator) incrementGuarded() []Op {
	name := g.name()
	return g.guarded(Lock, 0, append(opened(name, 0, Op{Kind: Read}), opened(name, WriteOnly|Create|Truncate, Op{Kind: Increment})...)...)
}

// database imitates SQLite. A connection writes to the journal under a shared lock. When a connection ends and gets the
// exclusive lock, it concludes that it was the last one and removes the journal.
func (g *generator) database() []Op {
	if g.program == editor || g.IntN(4) == 0 {
		return g.guarded(Lock, Shared, opened(journal, ReadWrite|Create|Append, g.write(), g.write())...)
	}
	return g.guarded(TryLock, 0, append(opened(journal, 0, Op{Kind: Read}), Op{Kind: Remove, Name: journal})...)
}

// build imitates make in a command, and edits the source in the editor.
func (g *generator) build() []Op {
	if g.program != editor {
		return append(opened(sourceFile, 0, Op{Kind: Read}), opened(outputOf(g.program), WriteOnly|Create|Truncate, g.write())...)
	}
	if g.IntN(4) == 0 {
		return g.mapFile(sourceFile)
	}
	return opened(sourceFile, pick(g, ReadWrite, WriteOnly|Truncate), g.write())
}

// schedule merges the steps of all programs. It often lets a command run from start to end without interruption, because
// that makes nodes cache files and puts whole commands between two system calls of the editor.
func (g *generator) schedule(programs [][]Op) (schedule []Step) {
	left := make([][]Step, len(programs))
	for i, ops := range programs {
		left[i] = slices.Repeat([]Step{{Action: Advance, Program: i}}, len(ops)+1)
		if i != editor {
			left[i] = slices.Concat([]Step{{Action: Submit, Program: i}}, left[i], []Step{{Action: Await, Program: i}})
		}
	}
	uninterrupted, editorsTurn := pick(g, 0.1, 0.5, 0.9), pick(g, 0, 1, 1)
	for turn, ready := 0, runnable(left); len(ready) > 0; turn, ready = turn+1, runnable(left) {
		i := pick(g, ready...)
		if ready[0] == editor && len(ready) > 1 { // taking turns spreads the edits over the whole scenario
			if i = pick(g, ready[1:]...); turn%2 == editorsTurn {
				i = editor
			}
		}
		n := min(1+g.IntN(5), len(left[i]))
		if i != editor && g.Float64() < uninterrupted {
			n = len(left[i])
		}
		schedule, left[i] = append(schedule, left[i][:n]...), left[i][n:]
		if i != editor && len(left[i]) == 1 {
			schedule[len(schedule)-1].Pause = time.Duration(g.Int64N(int64(maxPause)))
		}
	}
	return schedule
}

// runnable returns the programs that may take their next step, given the steps that each has left.
func runnable(left [][]Step) (ready []int) {
	next := -1
	for i, steps := range left {
		switch {
		case len(steps) == 0:
		case steps[0].Action != Submit:
			ready = append(ready, i)
		case next < 0:
			next = i
		}
	}
	commands := len(ready)
	if len(left[editor]) > 0 {
		commands--
	}
	if next >= 0 && commands < maxAtOnce {
		ready = append(ready, next)
	}
	return ready
}
