package fit

import (
	"errors"
	"strings"
)

// commandJobWords translates the flags and verbs in the text of a Refusal to the fields and methods of package node.
var commandJobWords = strings.NewReplacer(
	"filch up --accept exec", "KindExec in Config.Accept",
	"filch up --has ", "the Config.Has entry ",
	"with --label ", "with the Config.Labels entry ",
	"add --require ", "add the CommandJob.Require entry ",
	"see filch nodes", "see Node.Members",
	" --carry", " CommandJob.Carry",
	" --avoid", " CommandJob.Avoid",
	" in --on", " in CommandJob.On",
)

// A commandJobRefusal is a Refusal of a job of commands that a Go program has submitted.
type commandJobRefusal struct{ err error }

func (r commandJobRefusal) Error() string { return commandJobWords.Replace(r.err.Error()) }
func (r commandJobRefusal) Unwrap() error { return r.err }

// ForCommandJob rewords a *Refusal for a Go programmer, and wraps it. It returns other errors unchanged.
func ForCommandJob(err error) error {
	if !errors.As(err, new(*Refusal)) {
		return err
	}
	return commandJobRefusal{err}
}
