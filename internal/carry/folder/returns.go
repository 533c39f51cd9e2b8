package folder

import (
	"bufio"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file receives the reasons why peers send commands back (see wire.QueryCommandSentBack).

// A Return says why a command was sent back to run at home. Either Needs or Reason is set.
type Return struct {
	Needs  []machine.Need // paths that the command needs, but that the home does not share with other nodes
	Reason string         // any reason other than Needs; it usually begins with a path and a colon
	// IsNodeFailure is set if the peer has failed, so that any other node may run the command. Reason then begins with
	// "node NAME: ".
	IsNodeFailure bool
}

// WhenReturned sets a function that is called for each command that a peer sends back. It must be called before Serve.
func (f *Folder) WhenReturned(returned func(Return)) { f.onReturned = returned }

// answerSendBackReport answers a wire.QueryShowAdvice or a wire.QueryCommandSentBack, with which a peer explains why it
// sends a command back.
func (f *Folder) answerSendBackReport(l *wire.MachineQuery, w *bufio.Writer) error {
	var likely []machine.Need
	l.Knows = slices.DeleteFunc(l.Knows, func(k wire.PathValue) bool {
		if k.Is == wire.LikelyPathMark && len(likely) < wire.MaxReportedWithheldPaths {
			likely = append(likely, machine.Need{Path: k.Path})
		}
		return k.Is == wire.LikelyPathMark
	})
	back := returnOf(l)
	var answer wire.QueryReply
	if m, ok := f.machine.(*machine.Machine); ok {
		// A guess helps only if the path that has stopped the command can be shared, too.
		if len(likely) > 0 && len(m.Advise(back.Needs)) > 0 {
			likely = slices.DeleteFunc(likely, func(n machine.Need) bool { return len(m.Advise([]machine.Need{n})) == 0 })
			back.Needs = append(back.Needs, likely...)
		}
		back = withSocketAsNeed(m, back)
		_, unmet := m.AdviseState(back.Needs) // a peer can word only the advice about the other flags
		answer.Paths = m.Advise(unmet)
		answer.Missing = len(answer.Paths) == 0
		if answer.Missing && slices.Contains(unmet, machine.Need{Path: l.Path}) && m.IsShareableSecret(l.Path) {
			answer.Paths = []string{l.Path} // together with Missing, this names a secret
		}
	} else if s := f.servedSnapshot(); s != nil {
		for _, need := range back.Needs {
			at := path.Join("/", need.Path)
			show := s.Kept.PathToShow(at)
			if !slices.Contains(answer.Paths, show) {
				answer.Paths = append(answer.Paths, show)
			}
			if show != at {
				f.warn(wire.Key{}, topicUnsearched, wire.Printable(machine.SearchCaution(show)))
			}
		}
	}
	if f.onReturned != nil {
		f.onReturned(back)
	}
	return wire.WriteQueryReply(w, &answer)
}

// withSocketAsNeed replaces a Reason that names a socket with needs for its program's state, if --allow-state would
// hide that socket. This has to be decided at once, because the socket disappears with its program.
func withSocketAsNeed(m *machine.Machine, back Return) Return {
	at, _, _ := strings.Cut(back.Reason, ": ")
	if info, err := os.Lstat(at); err != nil || info.Mode().Type() != os.ModeSocket {
		return back
	}
	state, _ := m.AdviseState([]machine.Need{{Path: at}})
	if len(state) == 0 {
		return back
	}
	var needs []machine.Need
	for _, at := range state {
		needs = append(needs, machine.Need{Path: at})
	}
	return Return{Needs: needs}
}

// returnOf returns the Return that a wire.QueryShowAdvice or a wire.QueryCommandSentBack describes.
func returnOf(l *wire.MachineQuery) (back Return) {
	switch {
	case l.Kind == wire.QueryCommandSentBack && len(l.Knows) > 0:
		return Return{Reason: "node " + l.Knows[0].Path + ": " + l.Path, IsNodeFailure: true}
	case l.Kind == wire.QueryCommandSentBack:
		return Return{Reason: l.Path}
	case len(l.Knows) == 0 || l.Knows[0].Path != l.Path:
		// Check the file's mode now, because the command may change the mode when it runs at home.
		if info, err := os.Lstat(l.Path); err == nil && wire.IsSetID(info.Mode()) && info.Mode()&0o111 != 0 {
			return Return{Reason: l.Path + ": " + wire.ErrSetID.Error()}
		}
		back.Needs = []machine.Need{{Path: l.Path}}
	}
	for _, k := range l.Knows[:min(len(l.Knows), wire.MaxReportedWithheldPaths)] {
		back.Needs = append(back.Needs, machine.Need{Path: k.Path, Change: true})
	}
	return back
}
