package sandbox

import (
	"cmp"
	"context"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/filchsched/filch/internal/base/shellwords"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file is the peer's side of the competition for new directories (see folder/claims.go).

const (
	// A command may always ask its home about minQueries directories. It may ask about up to maxQueries, as long as it
	// has waited less than maxQueryTime in all, so that a command with many directories does not pay a round trip for each.
	minQueries, maxQueries = 8, 256
	maxQueryTime           = 250 * time.Millisecond
)

// A queryBudget limits the round trips for which one command waits.
type queryBudget struct {
	count  int
	waited time.Duration
}

func (b *queryBudget) isSpent() bool {
	return b.count >= maxQueries || b.count >= minQueries && b.waited >= maxQueryTime
}

// A homeArbiter is the view.Arbiter of one command. It has its own connection, because the streams of a view may lead to
// another run in the same project.
type homeArbiter struct {
	home         *homeconn.Conn
	place        *Place
	wholeMachine bool
	clockOffset  int64
	claimTimeout time.Duration // how long the command waits for an answer about directories

	mu                       sync.Mutex
	reservations, examinings queryBudget
	privateDirs              []string // the temporary directories that the command has made for itself
}

// withArbiter returns a context in which a command competes for names with the other processes of its home. The caller
// calls done when the command has ended.
func (s *Sandboxes) withArbiter(ctx context.Context, at *Place, client *homeclient.Client, wholeMachine bool) (_ context.Context, done func()) {
	a := &homeArbiter{home: s.connect(at), place: at, wholeMachine: wholeMachine, clockOffset: client.ClockOffset()}
	a.claimTimeout = cmp.Or(s.claimTimeout, finalQueryTimeout)
	ctx = context.WithValue(ctx, claimantKey{}, a.Claimant())
	return view.WithArbiter(ctx, a), func() { a.home.Close() }
}

// Claimant implements view.Arbiter. All attempts of a task are one claimant, so that none loses to an earlier one.
func (a *homeArbiter) Claimant() string { return wire.Claimant(a.place.Key, a.place.Task) }

// Reserve implements view.Arbiter.
func (a *homeArbiter) Reserve(ctx context.Context, dir string, perm fs.FileMode) view.Verdict {
	if machine.HasCacheName(dir) || a.isPrivate(dir, perm) {
		return view.Verdict{}
	}
	return a.askWithin(ctx, &a.reservations, wire.MachineQuery{Kind: wire.QueryReserve, Path: a.wirePath(dir), Knows: []wire.PathValue{{Is: uint64(perm)}}})
}

// isPrivate reports whether a new directory seems to come from mkdtemp(3), or is below such a directory.
func (a *homeArbiter) isPrivate(dir string, perm fs.FileMode) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if parent := path.Dir(dir); a.wholeMachine && perm == 0o700 && (parent == "/tmp" || parent == "/var/tmp") {
		a.privateDirs = append(a.privateDirs[max(0, len(a.privateDirs)-maxQueries):], dir)
	}
	return slices.ContainsFunc(a.privateDirs, func(private string) bool { return isAtOrBelow(dir, private) })
}

// MayBeDirectory implements view.Arbiter. Programs test for many missing files, so it rules out the names with an
// extension, hidden ones, programs, and all that are outside the directories which the user has shared.
func (a *homeArbiter) MayBeDirectory(name string) bool {
	a.mu.Lock()
	isSpent := a.examinings.isSpent()
	a.mu.Unlock()
	extension := path.Ext(name)
	hasExtension := len(extension) > 1 && unicode.IsLetter(rune(extension[1]))
	if isSpent || hasExtension || path.Base(path.Dir(name)) == "bin" || machine.HasCacheName(name) {
		return false
	}
	contains := func(dir string) bool {
		rest, ok := strings.CutPrefix(name, dir)
		return ok && strings.HasPrefix(rest, "/") && !strings.Contains(rest, "/.")
	}
	if !a.wholeMachine {
		return contains("")
	}
	return contains(a.place.Path) || slices.ContainsFunc(a.place.Show, contains)
}

// Examine implements view.Arbiter.
func (a *homeArbiter) Examine(ctx context.Context, name string) view.Verdict {
	return a.askWithin(ctx, &a.examinings, wire.MachineQuery{Kind: wire.QueryExamine, Path: a.wirePath(name)})
}

// askWithin sends a query about a directory, unless the budget is spent.
func (a *homeArbiter) askWithin(ctx context.Context, budget *queryBudget, query wire.MachineQuery) view.Verdict {
	a.mu.Lock()
	isSpent := budget.isSpent()
	budget.count++
	a.mu.Unlock()
	if isSpent {
		return view.Verdict{}
	}
	began := time.Now()
	reply, err := a.ask(ctx, query, a.claimTimeout)
	a.mu.Lock()
	defer a.mu.Unlock()
	budget.waited += time.Since(began)
	if err != nil {
		budget.count = maxQueries // the command should not wait for an unreachable home again
		return view.Verdict{}
	}
	return view.Verdict{IsReserved: reply.Missing, IsTaken: reply.Entry.Type() == tree.TypeFolder, Perm: fs.FileMode(reply.Entry.Mode).Perm()}
}

// Renew implements view.Arbiter.
func (a *homeArbiter) Renew(ctx context.Context, held []string, claims *view.Claims) *view.Need {
	query := wire.MachineQuery{Kind: wire.QueryRenew, Knows: expectedNames(claims, a.clockOffset, a.wirePath)}
	for _, dir := range held {
		query.Reads = append(query.Reads, a.wirePath(dir))
	}
	reply, err := a.ask(ctx, query, a.claimTimeout)
	if err != nil || len(reply.Paths) == 0 {
		return nil
	}
	// A command that waits for a lock would probably wait again on a peer. One of a snapshot has nowhere else to go.
	name := path.Join("/", reply.Paths[0])
	if slices.Contains(claims.Missed, name) || a.place.OriginMayRun != nil {
		return &view.Need{Path: name, Why: wire.ErrChanged}
	}
	return &view.Need{Path: name, Why: view.ErrLocked}
}

func (a *homeArbiter) ask(ctx context.Context, query wire.MachineQuery, timeout time.Duration) (wire.QueryReply, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	query.Request = []byte(a.Claimant())
	return a.home.Query(ctx, &query)
}

// wirePath returns the form that a path of the view has in a query.
func (a *homeArbiter) wirePath(at string) string {
	if a.wholeMachine {
		return at
	}
	return withoutRoot(at)
}

func withoutRoot(at string) string { return strings.TrimPrefix(at, "/") }

// expectedNames returns wire.Claims.Expected. ahead is the offset of the home's clock in nanoseconds.
func expectedNames(claims *view.Claims, ahead int64, convert func(path string) string) (all []wire.PathValue) {
	for _, name := range claims.Missed {
		all = append(all, wire.PathValue{Path: convert(name), Is: wire.ExpectAbsent})
	}
	for _, name := range claims.Awaited {
		state := uint64(wire.ExpectPresent)
		if name.IsNew {
			state = wire.ExpectTaken
		} else if name.MTime != 0 {
			state = uint64(name.MTime + ahead)
		}
		all = append(all, wire.PathValue{Path: convert(name.Path), Is: state})
	}
	return all
}

// claimedDirs returns wire.Premises.ClaimedDirs.
func claimedDirs(changes []view.Change) (all []string) {
	for i := range changes {
		if c := &changes[i]; c.Op == view.Created && c.Mode.IsDir() && !c.MayExist {
			all = append(all, withoutRoot(c.Path))
		}
	}
	return all
}

// markEnsuredDirs sets MayExist for the new directories that the command line creates with mkdir -p. It is for a command
// in a copiedSandbox, whose system calls are not observed.
func markEnsuredDirs(changes []view.Change, c *proc.Command) {
	ensured := make(map[string]bool)
	for _, words := range shellwords.OfCommand(c.Argv, c.Shell).Commands {
		i := slices.Index(words, "mkdir")
		if i < 0 || !slices.ContainsFunc(words[i:], view.IsParentsOption) {
			continue
		}
		for _, operand := range words[i+1:] {
			for dir := path.Join(c.Dir, operand); dir != "." && dir != "/"; dir = path.Dir(dir) {
				ensured[dir] = true
			}
		}
	}
	for i := range changes {
		changes[i].MayExist = changes[i].Mode.IsDir() && ensured[changes[i].Path]
	}
}
