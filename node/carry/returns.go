package carry

import (
	"bufio"
	"context"
	"errors"
	"io"
	"path"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/steal/core"
)

// This file tells the home why a peer has sent a command back to run there, so that the user can be informed. The peer
// sends one of two queries:
//
//   - In queryNeeds, Path is a withheld path. Knows is empty if the command wanted to read it, and otherwise lists
//     the paths that the command wanted to change. The reply has the arguments for --show in Paths, or sets Missing
//     if there is no advice. Earlier releases set neither.
//   - In queryReturned, Path is the text of any other reason. Earlier releases reject this query.
const queryReturned = 16

const (
	// returnTimeout is how long a peer tries to tell the home. The command is sent back in any case.
	returnTimeout = 5 * time.Second
	// maxNeeds bounds the paths that are reported for one command.
	maxNeeds = 64
)

// A Return says why a command was sent back to run at home. One of its fields is set.
type Return struct {
	Needs  []machine.Need // paths that the home withholds from other nodes
	Reason string         // any other reason; it usually begins with a path and a colon
}

// WhenReturned sets a function that is called for each command that a peer sends back. It must be called before Serve.
func (f *Folder) WhenReturned(returned func(Return)) { f.onReturned = returned }

// If a command needs a withheld path, the reason for sending it back ends with advice about --show. Nodes of all
// releases recognize the advice by these texts.
const advicePrefix, adviceReadSuffix, adviceChangeSuffix = "; --show ", " lets others read it", " gives it to others"

// WithoutAdvice removes the advice about --show from a reason if the advice names a private path, because the user
// should not be encouraged to share it.
func WithoutAdvice(reason string, isPrivate func(path string) bool) string {
	why, rest, _ := strings.Cut(reason, advicePrefix)
	for _, end := range []string{adviceReadSuffix, adviceChangeSuffix} {
		if path, _, ok := strings.Cut(rest, end); ok && isPrivate(path) {
			return why
		}
	}
	return reason
}

// A withheldError means that a command needs to read or change paths that its home withholds from other nodes.
type withheldError struct {
	paths       []string
	wantsChange bool
	showArgs    []string // the arguments for --show that the home advises
}

func (e *withheldError) Error() string {
	why, effect := e.paths[0], adviceReadSuffix
	if e.wantsChange {
		why, effect = "the right to change "+why, adviceChangeSuffix
	}
	if len(e.showArgs) == 0 {
		return why
	}
	return why + advicePrefix + strings.Join(e.showArgs, " --show ") + effect
}

// withheldResult returns the result of a command that must run at home because it needs withheld paths.
func withheldResult(r *proc.Result, paths []string, change bool) proc.Result {
	e := &withheldError{wantsChange: change}
	dirs := make(map[string]bool)
	for _, at := range paths { // report only one path for each directory
		if dir := path.Dir(at); !dirs[dir] && len(e.paths) < maxNeeds {
			e.paths = append(e.paths, at)
			dirs[dir] = true
		}
		dirs[at] = true
	}
	return replaceResult(r, &proc.Failure{Op: core.AtHome, Err: e})
}

// reportReturn tells the home if err sends a command back to it, and adds the home's advice to err.
func (s *Sandboxes) reportReturn(ctx context.Context, at Place, err error) {
	var back *proc.Failure
	if !errors.As(err, &back) || back.Op != core.AtHome {
		return
	}
	reason := back.Err.Error()
	if strings.HasSuffix(reason, reasonBeingWritten) || strings.HasSuffix(reason, reasonLocked) {
		return // the home already knows; see WhenInUse
	}
	l := machineQuery{Kind: queryReturned, Path: reason[:min(len(reason), maxPathLen)]}
	var needs *withheldError
	if errors.As(err, &needs) {
		l = machineQuery{Kind: queryNeeds, Path: needs.paths[0]}
		for i := 0; needs.wantsChange && i < len(needs.paths); i++ {
			l.Knows = append(l.Knows, pathValue{Path: needs.paths[i]})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	// Use a new client, because the streams of a sandbox may lead to another run in the same project.
	home := &homeClient{key: at.Key, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, at.Home, key) }}
	defer home.close()
	answer, err := askFramed(ctx, home, requestQuery, l.code, replyQuery, (*queryReply).code)
	if needs == nil || err != nil || answer.Missing {
		return
	}
	for _, at := range answer.Paths {
		needs.showArgs = append(needs.showArgs, ShellWord(at))
	}
	if needs.showArgs == nil {
		needs.showArgs = needs.paths[:1]
	}
}

// answerReturn answers a queryNeeds or a queryReturned.
func (f *Folder) answerReturn(l *machineQuery, w *bufio.Writer) error {
	var back Return
	var answer queryReply
	switch {
	case l.Kind == queryReturned:
		back.Reason = l.Path
	case len(l.Knows) == 0:
		back.Needs = []machine.Need{{Path: l.Path}}
	default:
		for _, k := range l.Knows[:min(len(l.Knows), maxNeeds)] {
			back.Needs = append(back.Needs, machine.Need{Path: k.Path, Change: true})
		}
	}
	if f.onReturned != nil {
		f.onReturned(back)
	}
	if m, ok := f.machine.(*machine.Machine); ok {
		answer.Paths = m.Advise(back.Needs)
		answer.Missing = len(answer.Paths) == 0
	}
	return writeQueryReply(w, &answer)
}
