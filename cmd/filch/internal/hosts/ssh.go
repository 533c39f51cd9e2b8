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
	ssh    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Reader
	errs   lastLine
}

// logIn starts ssh, which may ask the user for passwords, and returns with what the machine says about itself.
func logIn(ctx context.Context, target string) (*sshHost, error) {
	command, script := machines.Command()
	h := &sshHost{name: hostName(target), target: target, ssh: exec.CommandContext(ctx, "ssh", "-T", "--", target, command)} // a terminal would change the binary
	h.ssh.Stderr = &h.errs
	h.ssh.WaitDelay = time.Second // a shared connection (ControlPersist) stays behind, and keeps standard error open
	var err error
	if h.in, err = h.ssh.StdinPipe(); err != nil {
		return h, err
	}
	out, err := h.ssh.StdoutPipe()
	if err != nil {
		return h, err
	}
	h.out = bufio.NewReader(out)
	if err := h.ssh.Start(); err != nil {
		return h, fmt.Errorf("cannot start ssh: %w", err)
	}
	_, _ = io.WriteString(h.in, script) // if that fails, the reading finds why
	if err = h.skipBanner(); err == nil {
		h.facts, err = h.order("probe")
	}
	if err != nil {
		h.close()
	}
	return h, err
}

// skipBanner reads what the login prints before the script starts.
func (h *sshHost) skipBanner() error {
	var banner lastLine
	for {
		line, err := h.out.ReadString('\n')
		if strings.TrimSpace(line) == machines.Ready {
			return nil
		}
		_, _ = io.WriteString(&banner, line)
		if err != nil {
			why := "the login did not start a POSIX shell"
			if said := banner.String(); said != "" {
				why += ": " + render.Sanitize(said)
			}
			return h.ended(why)
		}
	}
}

// exitSSH is the exit code of ssh itself, and not of the other machine's shell.
const exitSSH = 255

// hostName returns the machine of what ssh logs in to.
func hostName(target string) string {
	name := target[strings.LastIndex(target, "@")+1:]
	return render.Sanitize(cmp.Or(strings.TrimSuffix(strings.TrimPrefix(name, "ssh://"), "/"), target))
}

// order has the machine obey one line, with what follows it on standard input, and returns its answer.
func (h *sshHost) order(line string, more ...io.Reader) (machines.Facts, error) {
	_, sent := io.WriteString(h.in, line+"\n")
	for _, r := range more {
		if sent == nil {
			_, sent = io.Copy(h.in, r)
		}
	}
	facts := make(machines.Facts) // also if not all was sent: the machine says why
	for {
		line, err := h.out.ReadString('\n')
		if err != nil {
			return facts, h.ended("the ssh connection closed unexpectedly: try again")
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

// ended returns why the connection has ended: the last message of ssh or of the shell, and else the text otherwise.
func (h *sshHost) ended(otherwise string) error {
	h.close()
	switch said := h.errs.String(); {
	case said == machines.Ready: // earlier lines are the login's
	case said != "":
		return errors.New(render.Sanitize(said))
	case h.ssh.ProcessState.ExitCode() == exitSSH:
		return fmt.Errorf("cannot log in: run \"ssh %s\" to see why", render.Sanitize(h.target))
	}
	return errors.New(otherwise)
}

// close ends the login. What was begun on the machine has come to its end then.
func (h *sshHost) close() {
	h.in.Close()
	_, _ = io.Copy(io.Discard, h.out)
	_ = h.ssh.Wait() // its exit code is that of the last order, which has answered
}

// A lastLine keeps the last line with text that was written to it. It is safe for concurrent use.
type lastLine struct {
	mu   sync.Mutex
	last string
	part string // without its end yet
}

// maxSaid bounds what is kept of a line, in bytes.
const maxSaid = 1 << 10

// Write implements io.Writer.
func (l *lastLine) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := strings.Split(l.part+string(p), "\n")
	for _, line := range lines[:len(lines)-1] {
		if line = strings.TrimSpace(line); line != "" {
			l.last = line[:min(len(line), maxSaid)]
		}
	}
	l.part = lines[len(lines)-1]
	l.part = l.part[:min(len(l.part), maxSaid)]
	return len(p), nil
}

// String returns the line.
func (l *lastLine) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(strings.TrimSpace(l.part), l.last)
}
