package carry

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/node/machine"
)

// This file decides what happens to a command that makes a change which its home does not accept. If the command can
// restart at home, it is stopped at once. Otherwise the user is warned, the command finishes, and its results are sent
// home to be kept (rejected.go).
//
// The peer first sends the usual queryMayChange, which any run that shares the view may answer. If that finds anything,
// it asks the command's own job with one of the queries below. Request is the job's key, and Knows is as in
// queryMayChange. The reply has Paths, CacheFiles and MayRestart. Earlier releases reject both queries, and the command
// is then sent back when it has ended.
const (
	queryEarlyVerdict = iota + 17 // the command is running; Path is mustNotStop if it continues in any case
	queryFinalVerdict             // the command has ended
)

// mustNotStop marks the queryEarlyVerdict of a command that only its user may restart (see consent.go).
const mustNotStop = "continues"

// usesExistingFileMark is added to the mode of a change in a query if usesExistingFile is true. Earlier releases ignore it.
const usesExistingFileMark = 1 << 32

// linkTargetMark is added to the mode of a change in a queryFinalVerdict if a result is a symbolic link to that path.
const linkTargetMark = 1 << 33

// usesExistingFile reports whether a change alters, deletes or moves a file of the home. Touching an empty file, as
// programs do with their lock files, does not count, and neither do new attributes of a directory.
func usesExistingFile(c *view.Change) bool {
	switch {
	case c.Op == view.Deleted || c.From != "":
		return true
	case c.Op == view.Created && c.File != "" && !c.Fresh: // the file was both edited and moved
		return true
	case c.Was.Path == "", c.Mode.IsDir() && c.Was.Mode.IsDir():
		return false
	}
	return c.Mode != c.Was.Mode || !c.Mode.IsRegular() || c.Size+c.Was.Size > 0
}

// describeChanges returns machineQuery.Knows for a query about changes.
func describeChanges(changes []view.Change) (all []pathValue) {
	for i := range changes {
		c := &changes[i]
		mode := uint64(statMode(c.Mode, c.Op == view.Deleted))
		if usesExistingFile(c) {
			mode |= usesExistingFileMark
		}
		all = append(all, pathValue{c.Path, mode})
	}
	return all
}

// judgeChanges returns the changes of a query that are forbidden, and those that create an entry in a private cache and
// are not wanted.
func judgeChanges(m servedMachine, changes []pathValue) (refused, cacheFiles []string) {
	mayChange := m.ForResult()
	for _, c := range changes {
		switch {
		case mayChange(c.Path, uint32(c.Is)) == nil:
		case !path.IsAbs(c.Path):
			refused = append(refused, c.Path)
		case m.IsCache(c.Path):
		case c.Is != 0 && c.Is&usesExistingFileMark == 0 && m.IsPrivateCache(c.Path):
			cacheFiles = append(cacheFiles, c.Path)
		default:
			refused = append(refused, c.Path)
		}
	}
	return refused, cacheFiles
}

// answerVerdict answers queryEarlyVerdict and queryFinalVerdict.
func (f *Folder) answerVerdict(l *machineQuery, w *bufio.Writer) error {
	hooks := f.hooks.Load()
	if hooks == nil || len(l.Request) != len(Key{}) {
		return writeFailure(w, errProtocol)
	}
	job := Key(l.Request)
	reply := queryReply{MayRestart: l.Path != mustNotStop && hooks.MayRestart(job)}
	if f.machine != nil {
		reply.Paths, reply.CacheFiles = judgeChanges(f.machine, l.Knows)
	}
	if l.Kind == queryEarlyVerdict && len(reply.Paths) > 0 && !reply.MayRestart {
		consequence := "it will fail unless it undoes the change, and its files will be kept separately"
		if f.servedSnapshot() != nil {
			consequence = "its results will wait for your decision"
		}
		f.warn(job, topicForbiddenWrite, fmt.Sprintf("warning: %s; the command continues, but %s", f.describeRefusal(reply.Paths[0]), consequence))
	}
	for _, c := range l.Knows {
		if c.Is&linkTargetMark != 0 && slices.Contains(reply.CacheFiles, c.Path) {
			f.warn(job, topicBrokenLink, Printable("warning: the command has made a link to "+c.Path+
				", which is in a cache and is not copied back: to get it, add --allow-write "+ShellWord(path.Dir(c.Path))))
		}
	}
	return writeQueryReply(w, &reply)
}

// describeRefusal names a path that a command may not change, and the remedy.
func (f *Folder) describeRefusal(at string) string {
	remedy := "allow it with --allow-write"
	if m, ok := f.machine.(*machine.Machine); ok {
		remedy = "run the command without --carry"
		if paths := m.Advise([]machine.Need{{Path: at, Change: true}}); len(paths) > 0 {
			remedy = "allow it with --allow-write " + ShellWord(paths[0])
		}
	}
	return Printable(at + ": commands on other machines may not change this file: " + remedy)
}

// askOwnJob sends a query to the job of a command. It uses a new client, because the streams of a sandbox may lead to
// another run in the same project.
func (s *Sandboxes) askOwnJob(ctx context.Context, at *Place, l machineQuery) (queryReply, error) {
	home := &homeClient{key: at.Key, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, at.Home, key) }}
	defer home.close()
	l.Request = at.Key[:]
	return askFramed(ctx, home, requestQuery, l.code, replyQuery, (*queryReply).code)
}

// earlyWriteCheck returns the check that stops a command after a forbidden write, or has its user warned.
func (s *Sandboxes) earlyWriteCheck(command *consentWaiter) view.WriteCheck {
	isDecided := false
	return func(ctx context.Context, changes []view.Change) *view.Need {
		if isDecided {
			return nil
		}
		l := machineQuery{Kind: queryMayChange, Knows: describeChanges(changes)}
		if reply, _, err := command.client.ask(ctx, l); err != nil || len(reply.Paths) == 0 {
			return nil
		}
		l.Kind = queryEarlyVerdict
		if command.place.OriginMayRun != nil && command.mayPause() {
			l.Path = mustNotStop
		}
		verdict, err := s.askOwnJob(ctx, command.place, l)
		isDecided = err != nil || len(verdict.Paths) > 0
		if err != nil || len(verdict.Paths) == 0 || !verdict.MayRestart {
			return nil
		}
		return &view.Need{Path: verdict.Paths[0], Why: &forbiddenWriteError{changes, verdict.Paths}}
	}
}

// A forbiddenWriteError is the reason why earlyWriteCheck has stopped a command.
type forbiddenWriteError struct {
	changes []view.Change
	refused []string
}

func (e *forbiddenWriteError) Error() string { return "the command may not change " + e.refused[0] }

// confirmRefusals returns the changes of a finished command that its own job refuses, and removes the files that stay
// in this node's caches from ran.Changes. first is the reply to queryMayChange.
func (s *Sandboxes) confirmRefusals(ctx context.Context, at *Place, ran *view.Result, first *queryReply) []string {
	if len(first.Paths)+len(first.CacheFiles) == 0 {
		return nil
	}
	changes, targets := describeChanges(ran.Changes), linkTargets(ran.Changes, first.CacheFiles)
	for i := range changes {
		if targets[changes[i].Path] {
			changes[i].Is |= linkTargetMark
		}
	}
	verdict, err := s.askOwnJob(ctx, at, machineQuery{Kind: queryFinalVerdict, Knows: changes})
	if err != nil {
		return first.Paths
	}
	slices.Sort(verdict.CacheFiles)
	ran.Changes = slices.DeleteFunc(ran.Changes, func(c view.Change) bool {
		_, isCached := slices.BinarySearch(verdict.CacheFiles, c.Path)
		return isCached && c.Mode.IsRegular() && c.Link == "" // a result may be a hard link to an entry
	})
	return verdict.Paths
}

// linkTargets returns the absolute targets of the symbolic links that a command has made, except for the links in
// cacheFiles.
func linkTargets(changes []view.Change, cacheFiles []string) map[string]bool {
	cacheFiles = slices.Sorted(slices.Values(cacheFiles))
	targets := make(map[string]bool)
	for i := range changes {
		c := &changes[i]
		_, isCached := slices.BinarySearch(cacheFiles, c.Path)
		switch {
		case isCached, c.Op == view.Deleted, c.Mode.Type() != fs.ModeSymlink:
		case path.IsAbs(c.Link):
			targets[path.Clean(c.Link)] = true
		default:
			targets[path.Join(path.Dir(c.Path), c.Link)] = true
		}
	}
	return targets
}

// isLastAttempt reports whether a finished command cannot restart at home, and its home can keep rejected results. It
// waits for an unreachable home for as long as the results are wanted.
func (s *Sandboxes) isLastAttempt(ctx context.Context, at *Place, ran *view.Result) bool {
	switch hasSnapshot := at.OriginMayRun != nil; {
	case !ran.HasFinished, ran.MayRestart, hasSnapshot && at.OriginMayRun():
		return false
	case !hasSnapshot && !at.Checks: // the home is so old that it may never answer a query
		return false
	}
	ctx, _ = view.Collection(ctx, ran.State)
	verdict, err := s.askOwnJob(ctx, at, machineQuery{Kind: queryFinalVerdict})
	return err == nil && !verdict.MayRestart
}

// rejectedResult returns the result and the changes of a finished command that the home will keep instead of applying
// them. The reason is the first of ran.Needs, or else the refused paths.
func (s *Sandboxes) rejectedResult(ran *view.Result, home *homeClient, wholeMachine bool, refused []string) (proc.Result, *proc.Capture) {
	p := premises{Machine: wholeMachine}
	if len(ran.Needs) > 0 {
		need := ran.Needs[0]
		if !wholeMachine {
			need.Path = cmp.Or(rootRelative(view.Entry{Path: need.Path}).Path, ".")
		}
		ran.Changes, p.Rejection = ran.Abandoned, fmt.Sprintf("%.500s: %v", need.Path, need.Why)
	} else if at := refusedSetIDFile(ran.Changes, refused); at != "" {
		p.Rejection = fmt.Sprintf("%.500s: %v", at, errSetID)
	} else {
		p.Refused = refused[0]
	}
	return s.spoolRejected(ran, home, &p)
}

// withSalvage returns a context that preserves the files of a command which is stopped because it needs its home, but
// cannot restart there. A command of a snapshot waits for its user instead.
func (s *Sandboxes) withSalvage(ctx context.Context, at *Place) context.Context {
	if at.OriginMayRun != nil || !at.Checks {
		return ctx
	}
	return view.WithSalvage(ctx, func(need view.Need) bool {
		if !need.AtHome() && !errors.Is(need.Why, machine.ErrWithheld) {
			return false
		}
		soon, cancel := context.WithTimeout(ctx, sendBackReportTimeout)
		defer cancel()
		verdict, err := s.askOwnJob(soon, at, machineQuery{Kind: queryFinalVerdict})
		return err == nil && !verdict.MayRestart
	})
}

// salvagedResult is like rejectedResult for a command that was stopped. The reason includes the home's advice.
func (s *Sandboxes) salvagedResult(ctx context.Context, c *machineView, command *proc.Command, ran *view.Result, began homeStateAtStart, at Place) (proc.Result, *proc.Capture) {
	withoutOutput := *ran // resultForUnavailableFile closes the output
	withoutOutput.Stdout, withoutOutput.Stderr = nil, nil
	res := s.resultForUnavailableFile(ctx, c, command, &withoutOutput, began)
	failure, ok := errors.AsType[*proc.Failure](res.Err)
	if !ok || !cause.Of(failure.Err).Is(cause.AtHome) { // the command restarts on a peer
		closeOutput(&ran.Result)
		return res, nil
	}
	s.reportSendBack(ctx, at, failure)
	ran.Changes = ran.Abandoned
	reason := fmt.Sprintf("%.1000s", RewordAdvice(failure.Err.Error()))
	return s.spoolRejected(ran, c.remote.client, &premises{Machine: true, Rejection: reason})
}

// spoolRejected encodes ran.Changes after the premises that say why they are rejected.
func (s *Sandboxes) spoolRejected(ran *view.Result, home *homeClient, p *premises) (proc.Result, *proc.Capture) {
	return s.spoolChanges(ran, home, func(w io.Writer, changes []view.Change) error {
		if err := p.write(w); err != nil {
			return err
		}
		return home.writeChanges(w, changes)
	})
}
