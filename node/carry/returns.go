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

// This file tells the home why a node has sent a command back to run there, so that the user hears of it. The node sends one of two looks:
//
//	lookNeeds      Path is the withheld path. Knows is empty if the command wanted to read it, and otherwise lists the paths that it wanted to change.
//	               The answer has what to pass to --show in Paths, or Missing if nothing can be advised. Earlier releases answer with neither.
//	lookReturned   Path is any other reason, as text. Earlier releases refuse it.
const lookReturned = 16

const (
	// returnPatience is how long a node tries to tell the home. The command goes back in any case.
	returnPatience = 5 * time.Second
	// maxNeeds bounds the paths that are reported for one command.
	maxNeeds = 64
)

// A Return says why a command was sent back to run at home. One of its fields is set.
type Return struct {
	Needs  []machine.Need // paths that the home withholds from other nodes
	Reason string         // any other reason; it usually begins with a path and a colon
}

// WhenReturned has returned called for each command that a node sends back. It must be called before Serve.
func (f *Folder) WhenReturned(returned func(Return)) { f.returned = returned }

// The reason of a command that needs a withheld path ends with advice, which nodes of all releases recognize by these texts.
const advice, letsRead, letsChange = "; --show ", " lets others read it", " gives it to others"

// WithoutAdvice returns such a reason without the advice if that names a private path, which no user should be led to show.
func WithoutAdvice(reason string, isPrivate func(path string) bool) string {
	why, rest, _ := strings.Cut(reason, advice)
	for _, end := range []string{letsRead, letsChange} {
		if path, _, ok := strings.Cut(rest, end); ok && isPrivate(path) {
			return why
		}
	}
	return reason
}

// A withheldError means that a command needs to read or change paths that its home withholds from other nodes.
type withheldError struct {
	paths  []string
	change bool
	show   []string // the arguments for --show that the home advises
}

func (e *withheldError) Error() string {
	why, effect := e.paths[0], letsRead
	if e.change {
		why, effect = "the right to change "+why, letsChange
	}
	if len(e.show) == 0 {
		return why
	}
	return why + advice + strings.Join(e.show, " --show ") + effect
}

// withheld returns the result of a command that must run at home because it needs withheld paths.
func withheld(r *proc.Result, paths []string, change bool) proc.Result {
	e := &withheldError{change: change}
	dirs := make(map[string]bool)
	for _, at := range paths { // one path stands for its directory
		if dir := path.Dir(at); !dirs[dir] && len(e.paths) < maxNeeds {
			e.paths = append(e.paths, at)
			dirs[dir] = true
		}
		dirs[at] = true
	}
	return instead(r, &proc.Failure{Op: core.AtHome, Err: e})
}

// tellReturn tells the home if err sends a command back to it, and adds the home's advice to err.
func (s *Sandboxes) tellReturn(ctx context.Context, at Place, err error) {
	var back *proc.Failure
	if !errors.As(err, &back) || back.Op != core.AtHome {
		return
	}
	reason := back.Err.Error()
	if strings.HasSuffix(reason, isBeingWritten) || strings.HasSuffix(reason, isLocked) {
		return // the home knows already: see WhenInUse
	}
	l := look{Kind: lookReturned, Path: reason[:min(len(reason), maxPath)]}
	var needs *withheldError
	if errors.As(err, &needs) {
		l = look{Kind: lookNeeds, Path: needs.paths[0]}
		for i := 0; needs.change && i < len(needs.paths); i++ {
			l.Knows = append(l.Knows, known{Path: needs.paths[i]})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, returnPatience)
	defer cancel()
	// The streams of a sandbox may lead to another run in the same project.
	home := &source{key: at.Key, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, at.Home, key) }}
	defer home.close()
	answer, err := askFramed(ctx, home, askSeen, l.code, saySeen, (*sight).code)
	if needs == nil || err != nil || answer.Missing {
		return
	}
	for _, at := range answer.Paths {
		needs.show = append(needs.show, ShellWord(at))
	}
	if needs.show == nil {
		needs.show = needs.paths[:1]
	}
}

// answerReturn answers a lookNeeds or a lookReturned.
func (f *Folder) answerReturn(l *look, w *bufio.Writer) error {
	var back Return
	var answer sight
	switch {
	case l.Kind == lookReturned:
		back.Reason = l.Path
	case len(l.Knows) == 0:
		back.Needs = []machine.Need{{Path: l.Path}}
	default:
		for _, k := range l.Knows[:min(len(l.Knows), maxNeeds)] {
			back.Needs = append(back.Needs, machine.Need{Path: k.Path, Change: true})
		}
	}
	if f.returned != nil {
		f.returned(back)
	}
	if m, ok := f.machine.(*machine.Machine); ok {
		answer.Paths = m.Advise(back.Needs)
		answer.Missing = len(answer.Paths) == 0
	}
	return saySight(w, &answer)
}
