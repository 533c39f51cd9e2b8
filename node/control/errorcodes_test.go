package control

import (
	"fmt"
	"io"
	"testing"
)

// TestErrorsOfReleasesGetCodes spells out the messages of releases that send no codes.
func TestErrorsOfReleasesGetCodes(t *testing.T) {
	for e, want := range map[Error]string{
		{Reason: ReasonNotFound, Message: "there is no job a/1.1 on this node"}:                                  CodeUnknownJob,
		{Reason: ReasonNotFound, Message: "the records of job a/1.1 have disappeared from its home node's disk"}: CodeLostJob,
		{Reason: ReasonNotFound, Message: `no run is called "r" on a`}:                                           CodeUnknownRun,
		{Reason: ReasonNobodyFits, Message: "a does not have the job's directory /d: gone"}:                      CodeUnsharedDir,
		{Reason: ReasonNobodyFits, Message: "a does not have the directory /d: gone"}:                            CodeUnsharedDir,
		{Reason: ReasonBadRequest, Message: "there is no job a/1.1 on this node"}:                                "",
		{Reason: ReasonNotFound, Message: "there is no job a/1.1, in new words", Code: CodeLostJob}:              CodeLostJob,
	} {
		if got := CodeOf(fmt.Errorf("wrapped: %w", &e)); got != want {
			t.Errorf("%+v has the code %q, want %q", e, got, want)
		}
	}
	if got := CodeOf(io.EOF); got != "" {
		t.Errorf("another kind of error has the code %q", got)
	}
}
