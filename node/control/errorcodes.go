package control

import (
	"errors"
	"strings"
)

// These are the values of Error.Code. They are stable, like the reasons.
const (
	CodeUnknownJob  = "unknown_job"  // the home node has forgotten the job, or has never had it
	CodeLostJob     = "lost_job"     // the job's records have disappeared from its home node's disk
	CodeUnknownRun  = "unknown_run"  // the node knows no run of that name
	CodeUnsharedDir = "unshared_dir" // the node does not have the job's directory
	CodeMoving      = "moving"       // the job's home node does not answer, and another node is expected to take the job over
)

// releasedMessages lists the words by which releases up to b055a832, which send no codes, can be understood. Their
// clients search for these words too, so today's messages must still contain them.
var releasedMessages = []struct{ reason, words, code string }{
	{ReasonNotFound, "there is no job ", CodeUnknownJob},
	{ReasonNotFound, "the records of job ", CodeLostJob},
	{ReasonNotFound, "no run is called", CodeUnknownRun},
	{ReasonNobodyFits, " does not have the job's directory ", CodeUnsharedDir},
	{ReasonNobodyFits, " does not have the directory ", CodeUnsharedDir},
}

// CodeOf returns the code of the *Error in the chain of err, or "" if there is none.
func CodeOf(err error) string {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return ""
	}
	for _, m := range releasedMessages {
		// No type will do, because a released node sends only the message.
		if e.Code == "" && e.Reason == m.reason && strings.Contains(e.Message, m.words) {
			return m.code
		}
	}
	return e.Code
}
