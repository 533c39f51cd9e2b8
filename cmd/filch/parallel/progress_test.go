package parallel

import (
	"strings"
	"testing"
	"time"
)

func TestProgressLine(t *testing.T) {
	for _, c := range []struct {
		p     Progress
		width int
		bar   bool
		want  string
	}{
		{Progress{Total: 10, Done: 5, Running: 2, Elapsed: 10 * time.Second, Least: 8500 * time.Millisecond, Most: 14200 * time.Millisecond}, 80, false, " 50% 5/10, 2 running, 10s, ETA 8s-15s"},
		{Progress{Total: 10, Done: 5, Running: 2, Elapsed: 10 * time.Second, Least: 8500 * time.Millisecond, Most: 14200 * time.Millisecond}, 50, true, "[#####.....]  50% 5/10, 2 running, 10s, ETA 8s-15s"},
		{Progress{Total: 10, Done: 5, Running: 2, Elapsed: 10 * time.Second, Least: 8500 * time.Millisecond, Most: 14200 * time.Millisecond}, 49, true, " 50% 5/10, 2 running, 10s, ETA 8s-15s"},
		{Progress{Total: 10, Done: 5, Running: 2, Elapsed: 10 * time.Second, Least: 8500 * time.Millisecond, Most: 14200 * time.Millisecond}, 8, true, " 50% 5/1"},
		{Progress{Total: 10, Done: 5, Elapsed: time.Hour, Least: 1830 * time.Second, Most: 6490 * time.Second}, 80, false, " 50% 5/10, 0 running, 1h, ETA 30m-1h49m"},
		{Progress{Total: 10, Done: 5, Elapsed: time.Hour}, 80, false, " 50% 5/10, 0 running, 1h"},
		{Progress{Total: 10, Done: 5}, 0, true, ""},
		{Progress{Total: 10, Done: 5}, -1, true, ""},
		{Progress{Done: 7, Failed: 1, Running: 1, Elapsed: 90 * time.Minute}, 80, true, "7 done, 1 failed, 1 running, 1h30m"},
		{Progress{Total: 3, Done: 3, Elapsed: time.Minute}, 36, true, "[##########] 100% 3/3, 0 running, 1m"},
		{Progress{Total: 3}, 60, false, "  0% 0/3, 0 running, 0s"},
	} {
		if got := c.p.Line(c.width, c.bar); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.p, got, c.want)
		}
	}
	if got, want := (Progress{Total: 10, Done: 5, Elapsed: 10 * time.Second}).Local(true), "\rETA: 10s Left: 5 AVG: 2.00s  local:0/5/100%/2.0s "; got != want {
		t.Errorf("in a file: got %q, want %q", got, want)
	}
}

func TestProgressCountsRemoteCommands(t *testing.T) {
	p := Progress{Total: 20, Done: 4, Running: 2, Remote: 8, WaitingForFiles: 3}
	if got, want := p.Line(80, false), " 20% 4/20, 10 running (3 waiting for files), "; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want it to begin with %q", got, want)
	}
}
