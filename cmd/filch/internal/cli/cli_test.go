package cli

import (
	"errors"
	"io"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

func TestNearest(t *testing.T) {
	names := []string{"keep-order", "jobs", "tag", "dry-run"}
	for word, want := range map[string]string{
		"keep": "keep-order", "keep-oder": "keep-order", "dryrunn": "dry-run", "job": "jobs", "tga": "", "zzz": "", "": "keep-order",
	} {
		if got := closestName(word, names); got != want {
			t.Errorf("%q: got %q, want %q", word, got, want)
		}
	}
	for _, c := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"a", "", 1}, {"", "ab", 2}, {"kitten", "sitting", 3}, {"ab", "ba", 2}} {
		if got := editDistance(c.a, c.b); got != c.want {
			t.Errorf("%q, %q: got %d, want %d", c.a, c.b, got, c.want)
		}
	}
}

func TestOutcome(t *testing.T) {
	failed := errors.New("failed")
	for _, c := range []struct {
		abandon, stop, finish, err error
		want                       error
	}{
		{want: nil},
		{err: ExitCode(3), want: ExitCode(3)},
		{err: failed, want: failed},
		{stop: SignalError{signal: syscall.SIGINT}, err: failed, want: ExitCode(130)},
		{finish: SignalError{signal: syscall.SIGINT}, want: ExitCode(130)},
		{finish: SignalError{signal: syscall.SIGINT}, stop: SignalError{signal: syscall.SIGTERM}, want: ExitCode(143)},
		{finish: ErrNoMoreCommands, err: ExitCode(2), want: ExitCode(2)},
		{finish: ExitCode(7), err: failed, want: ExitCode(7)},
		{finish: ExitCode(1), stop: ExitCode(2), abandon: SignalError{signal: syscall.SIGTERM}, want: ExitCode(143)},
		{stop: &parallel.WriteError{Stream: "standard output", Err: syscall.EPIPE}, want: ExitCode(141)},
	} {
		s := NewStopper(t.Context())
		if c.finish != nil {
			s.Finish(c.finish)
		}
		if c.stop != nil {
			s.Stop(c.stop)
		}
		if c.abandon != nil {
			s.cancelOutputCtx(c.abandon)
		}
		if got := s.Outcome(c.err); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
		s.cancelOutputCtx(nil)
	}
	if code := Report(failed, io.Discard); code != 255 {
		t.Errorf("exit code %d", code)
	}
}

func TestVersionOf(t *testing.T) {
	v := VersionOf(&debug.BuildInfo{
		Main: debug.Module{Version: "v1.2.3"},
		Settings: []debug.BuildSetting{
			{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.time", Value: "2020-01-02T03:04:05Z"}, {Key: "vcs.modified", Value: "true"},
		},
	})
	if want := "filch v1.2.3\nrevision abc (modified) of 2020-01-02T03:04:05Z\n"; !strings.HasPrefix(v.Text(), want) {
		t.Errorf("got %q", v.Text())
	}
	if got := VersionOf(nil); got.Version != "unknown" || got.Go == "" || got.Platform == "" {
		t.Errorf("got %+v", got)
	}
}
