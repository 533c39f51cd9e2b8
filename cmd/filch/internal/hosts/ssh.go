package hosts

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/machines"
)

// An sshHost is a login on another machine with the user's ssh, where the script of package machines obeys orders. One goroutine uses it.
type sshHost struct {
	name   string // for the user: without the login name
	target string // as the user gave it
	facts  machines.Facts
	sshCmd *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
	stderr lastLineWriter
}

// logIn starts ssh, which may ask the user for passwords, and returns with what the machine says about itself.
func logIn(ctx context.Context, target string) (*sshHost, error) {
	command, script := machines.Command()
	h := &sshHost{name: hostName(target), target: target, sshCmd: exec.CommandContext(ctx, "ssh", "-T", "--", target, command)} // a terminal would change the binary
	h.sshCmd.Stderr = &h.stderr
	h.sshCmd.WaitDelay = time.Second // a shared connection (ControlPersist) stays behind, and keeps standard error open
	var err error
	if h.stdin, err = h.sshCmd.StdinPipe(); err != nil {
		return h, err
	}
	out, err := h.sshCmd.StdoutPipe()
	if err != nil {
		return h, err
	}
	h.stdout = bufio.NewReader(out)
	if err := h.sshCmd.Start(); err != nil {
		return h, fmt.Errorf("cannot start ssh: %w", err)
	}
	_, _ = io.WriteString(h.stdin, script) // if that fails, the reading finds why
	if err = h.skipBanner(); err == nil {
		h.facts, err = h.sendCommand("probe")
	}
	if err != nil {
		h.close()
	}
	return h, err
}

// skipBanner reads what the login prints before the script starts.
func (h *sshHost) skipBanner() error {
	var banner lastLineWriter
	for {
		line, err := h.stdout.ReadString('\n')
		if strings.TrimSpace(line) == machines.Ready {
			return nil
		}
		_, _ = io.WriteString(&banner, line)
		if err != nil {
			why := "the login did not start a POSIX shell"
			if message := banner.String(); message != "" {
				why += ": " + render.Sanitize(message)
			}
			return h.disconnectError(why)
		}
	}
}

// exitSSHFailed is the exit code of ssh itself, and not of the other machine's shell.
const exitSSHFailed = 255

// hostName returns the machine of what ssh logs in to.
func hostName(target string) string {
	name := target[strings.LastIndex(target, "@")+1:]
	return render.Sanitize(cmp.Or(strings.TrimSuffix(strings.TrimPrefix(name, "ssh://"), "/"), target))
}

// sendCommand has the machine obey one line, with what follows it on standard input, and returns its answer.
func (h *sshHost) sendCommand(line string, more ...io.Reader) (machines.Facts, error) {
	_, sendErr := io.WriteString(h.stdin, line+"\n")
	for _, r := range more {
		if sendErr == nil {
			_, sendErr = io.Copy(h.stdin, r)
		}
	}
	facts := make(machines.Facts) // also if not all was sent: the machine says why
	for {
		line, err := h.stdout.ReadString('\n')
		if err != nil {
			return facts, h.disconnectError("the ssh connection closed unexpectedly: try again")
		}
		line = strings.TrimSpace(line)
		if why, failed := strings.CutPrefix(line, "failed "); failed {
			return facts, errors.New(render.Sanitize(strings.TrimPrefix(why, "filch: ")))
		}
		if line == "ok" {
			return facts, nil
		}
		facts.Add(line)
	}
}

// disconnectError returns why the connection has ended: the last message of ssh or of the shell, and else the text otherwise.
func (h *sshHost) disconnectError(fallback string) error {
	h.close()
	switch message := h.stderr.String(); {
	case message == machines.Ready: // earlier lines are the login's
	case message != "":
		return errors.New(render.Sanitize(message))
	case h.sshCmd.ProcessState.ExitCode() == exitSSHFailed:
		return fmt.Errorf("cannot log in: run \"ssh %s\" to see why", render.Sanitize(h.target))
	}
	return errors.New(fallback)
}

// close ends the login. What was begun on the machine has come to its end then.
func (h *sshHost) close() {
	h.stdin.Close()
	_, _ = io.Copy(io.Discard, h.stdout)
	_ = h.sshCmd.Wait() // its exit code is that of the last order, which has answered
}

// A lastLineWriter keeps the last line with text that was written to it. It is safe for concurrent use.
type lastLineWriter struct {
	mu      sync.Mutex
	last    string
	partial string // without its end yet
}

// maxLineLength bounds what is kept of a line, in bytes.
const maxLineLength = 1 << 10

// Write implements io.Writer.
func (l *lastLineWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := strings.Split(l.partial+string(p), "\n")
	for _, line := range lines[:len(lines)-1] {
		if line = strings.TrimSpace(line); line != "" {
			l.last = line[:min(len(line), maxLineLength)]
		}
	}
	l.partial = lines[len(lines)-1]
	l.partial = l.partial[:min(len(l.partial), maxLineLength)]
	return len(p), nil
}

// String returns the line.
func (l *lastLineWriter) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(strings.TrimSpace(l.partial), l.last)
}
