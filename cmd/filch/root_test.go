package main

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
)

// inProcess runs a command line inside the test's process, which costs far less than starting filch. The command must
// not depend on the environment, the working directory or signals, because all tests share those.
func inProcess(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	stdin, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	var out, errs lockedBuffer
	code = runCommandLine(args, stdin, &out, &errs)
	return out.String(), errs.String(), code
}

// A lockedBuffer may be read while it is written.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestVerbs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args string
		out  string
		err  string
		code int
	}{
		{"", "filch run", "^$", 0},
		{"--help", "Run commands:", "^$", 0},
		{"help nosuch", "^$", "there is no command", 255},
		{"run --help", "--keep-order", "^$", 0},
		{"help run", "--keep-order", "^$", 0},
		{"version", "^filch .*\nrevision .*\ngo1", "^$", 0},
		{"version --output json", `"platform": "` + `[a-z]+/`, "^$", 0},
		{"version --output xml", "^$", "text or json", 255},
		{"version x", "^$", "^filch: ", 255},
		{"versoin", "^$", "version", 255},
		{"--keep-order", "^$", "unknown flag --keep-order", 255},
	} {
		out, errs, code := inProcess(t, strings.Fields(c.args)...)
		if !regexp.MustCompile(c.out).MatchString(out) || !regexp.MustCompile(c.err).MatchString(errs) || code != c.code {
			t.Errorf("filch %s: got %q, %q, %d", c.args, out, errs, code)
		}
	}
}

// TestArgumentsThatAreMissingOrTooMany are told in the verb's own words, before any node is asked.
func TestArgumentsThatAreMissingOrTooMany(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"explain":     "filch: explain: missing argument: give one task, as JOB/INDEX or RUN/NUMBER (see filch explain --help)",
		"explain ":    "filch: explain: missing argument: give one task",
		"explain a b": `filch: explain: unexpected argument "b": give only one task`,
		"wait":        "filch: wait: missing argument: give a job",
		"cancel ":     "filch: cancel: missing argument: give a job",
		"steals now":  `filch: steals: unexpected argument "now": this command takes only flags`,
	} {
		if _, errs, code := inProcess(t, strings.Split(line, " ")...); code != 255 || !strings.HasPrefix(errs, want) {
			t.Errorf("%q: exit %d: %s", line, code, errs)
		}
	}
}

// TestCompletionOfUp offers what the flags take.
func TestCompletionOfUp(t *testing.T) {
	t.Parallel()
	for words, want := range map[string]string{
		"up --accept ": "exec\tcommands", "up --log ": "warn\n", "up --label ": "rack=\n", "up --listen ": fmt.Sprintf("0.0.0.0:%s\t", cli.DefaultPort),
		"up --data-dir ": ":16\n", "up --config ": "toml\n:8\n", "up --join-f": "--join-file", "nodes --data-dir ": ":16\n",
	} {
		out, errs, code := inProcess(t, append([]string{"__complete"}, strings.Split(words, " ")...)...)
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit %d: %q, want %q; %s", words, code, out, want, errs)
		}
	}
}
