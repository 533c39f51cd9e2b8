package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file tells the home why a peer has sent a command back to run there, so that the user can be informed. The
// queries are described at wire.QueryCommandSentBack.

// sendBackReportTimeout is how long a peer tries to tell the home why it sends a command back. The command is sent back in
// any case, but after a timeout the user gets no notice, so the limit must be generous enough for a busy machine.
const sendBackReportTimeout = homeconn.UnreachableTimeout

// If a command needs a path that the home does not share, the reason for sending it back ends with the advice to pass
// one of these flags. The suffix follows the last path.
const (
	readFlag, adviceReadSuffix    = " --allow-read ", " lets others read it"
	writeFlag, adviceChangeSuffix = " --allow-write ", " gives it to others"
)

// SplitAdvice returns the reason why a command has to run at home, divided into its text and its advice to share a path.
// The advice begins with a semicolon or is "".
func SplitAdvice(err error) (why, advice string) {
	if withheld, ok := errors.AsType[*withheldError](err); ok {
		return withheld.split()
	}
	return cause.Of(err).Detail, ""
}

// WithoutAdvice removes the advice to share or send a path from the reason that a peer has given for a failure. It
// removes advice to share a private path, because the user should not be encouraged to do so. It removes the whole
// reason if that advises to send a file for which isNew is false.
func WithoutAdvice(reason string, isPrivate, isNew func(path string) bool) string {
	for _, prefix := range []string{";" + readFlag, ";" + writeFlag, sendAdvicePrefix} {
		// No type will do, because the advice reaches a run as a part of the reason's text.
		why, rest, found := strings.Cut(reason, prefix)
		if found && prefix == sendAdvicePrefix && !isNew(rest) {
			return ""
		}
		for _, end := range []string{adviceReadSuffix, adviceChangeSuffix} {
			if path, _, ok := strings.Cut(rest, end); ok && isPrivate(path) {
				return why
			}
		}
	}
	return reason
}

// RewordAdvice updates the advice in a stored reason that names the former flag --show. It names the flag that grants
// just the access that the command has needed.
func RewordAdvice(reason string) string {
	const formerFlag = " --show "
	why, paths, found := strings.Cut(reason, ";"+formerFlag)
	if !found { // no type will do, because only the text was stored
		return reason
	}
	flag := writeFlag
	if strings.Contains(paths, adviceReadSuffix) {
		flag = readFlag
	}
	return why + ";" + flag + strings.ReplaceAll(paths, formerFlag, flag)
}

// A withheldError means that a command needs to read or change paths that its home withholds from other nodes.
type withheldError struct {
	readPath     string   // the path that the command wanted to read, or ""
	changes      []string // the paths that the command wanted to change
	likelyPaths  []string // further paths that the command would probably have needed; see likelyWithheldPaths
	advisedPaths []string // the paths that the home advises to share, quoted for a shell
	isSecret     bool     // the home withholds readPath because it seems to hold a secret, and advises nothing
}

func (e *withheldError) Error() string {
	why, advice := e.split()
	return why + advice
}

func (e *withheldError) split() (why, advice string) {
	why, flag, effect := e.readPath, readFlag, adviceReadSuffix
	if len(e.changes) > 0 {
		why, flag, effect = cmp.Or(e.readPath, "the right to change "+e.changes[0]), writeFlag, adviceChangeSuffix
	}
	if e.isSecret {
		return e.readPath + ", which is withheld because such a file usually holds a secret", "; if you mean to share this one file, use" + readFlag + wire.ShellWord(e.readPath)
	}
	if len(e.advisedPaths) == 0 {
		return why, ""
	}
	return why, ";" + flag + strings.Join(e.advisedPaths, flag) + effect
}

// withheldResult returns the result of a command that must run at home because it needs paths that the home does not
// share: the paths in e, to which it adds changes.
func withheldResult(r *proc.Result, e *withheldError, changes []string) proc.Result {
	dirs := make(map[string]bool)
	for _, at := range changes { // report only one path for each directory
		if dir := path.Dir(at); !dirs[dir] && len(e.changes) < wire.MaxReportedWithheldPaths {
			e.changes = append(e.changes, at)
			dirs[dir] = true
		}
		dirs[at] = true
	}
	return replaceResultWithError(r, sendHome(e))
}

// sendHome returns the failure of a command that must run at home because of err.
func sendHome(err error) *proc.Failure {
	if isOriginAway(err) {
		return &proc.Failure{Err: cause.OriginAway.Wrap(err)}
	}
	return &proc.Failure{Err: cause.AtHome.Wrap(err)}
}

// refusedResult returns the result of a command that must run at home because the home refuses some of its changes.
func refusedResult(r *proc.Result, changes []view.Change, refused []string) proc.Result {
	if at := refusedSetIDFile(changes, refused); at != "" {
		return replaceResultWithError(r, sendHome(fmt.Errorf("%s: %w", at, wire.ErrSetID)))
	}
	return withheldResult(r, new(withheldError), refused)
}

// refusedSetIDFile returns one of the refused paths that the changes make setuid or setgid, or "".
func refusedSetIDFile(changes []view.Change, refused []string) string {
	for i := range changes {
		if c := &changes[i]; c.Op != view.Deleted && wire.IsSetID(c.Mode) && slices.Contains(refused, c.Path) {
			return c.Path
		}
	}
	return ""
}

// reportSendBack tells the home if err sends a command back to it, or if this node has lost the work of a command. It adds
// the home's advice to err.
func (s *Sandboxes) reportSendBack(ctx context.Context, at Place, err error) {
	var back *proc.Failure
	isNodeFailure := errors.Is(err, view.ErrCollect) || errors.As(err, new(fetchError))
	if !errors.As(err, &back) {
		return
	}
	why := cause.Of(back.Err)
	if !why.Is(cause.AtHome) && !why.Is(cause.OriginAway) && !isNodeFailure {
		return
	}
	reason := why.Detail
	l := wire.MachineQuery{Kind: wire.QueryCommandSentBack, Path: reason[:min(len(reason), wire.MaxPathLen)]}
	if isNodeFailure {
		l.Knows = []wire.PathValue{{Path: s.Name}}
	}
	if inUse := new(inUseError); errors.As(err, &inUse) {
		l = inUse.query()
	}
	var needs *withheldError
	if errors.As(err, &needs) {
		l = wire.MachineQuery{Kind: wire.QueryShowAdvice, Path: needs.readPath}
		for _, at := range needs.changes {
			l.Path, l.Knows = cmp.Or(l.Path, at), append(l.Knows, wire.PathValue{Path: at})
		}
		for _, at := range needs.likelyPaths {
			if !slices.ContainsFunc(needs.changes, func(changed string) bool { return isAtOrBelow(changed, at) }) {
				l.Knows = append(l.Knows, wire.PathValue{Path: at, Is: wire.LikelyPathMark})
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sendBackReportTimeout)
	defer cancel()
	answer, err := s.askOwnJob(ctx, &at, l)
	if needs == nil || err != nil {
		return
	}
	if answer.Missing {
		needs.isSecret = slices.Contains(answer.Paths, needs.readPath)
		return
	}
	for _, at := range answer.Paths {
		needs.advisedPaths = append(needs.advisedPaths, wire.ShellWord(at))
	}
	if needs.advisedPaths == nil {
		needs.advisedPaths = []string{l.Path}
	}
}
