package hosts

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/charmbracelet/x/term"
	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/render"
)

// A sudoFlag is the flag --sudo, with which a verb may ask for the user's sudo password on each machine.
type sudoFlag struct {
	isSet bool
	cmd   *cobra.Command
	lines *bufio.Reader // reads the standard input if that is not a terminal
}

// sudoHelp is the help of --sudo for the verbs that change an installed node.
const sudoHelp = "ask for your sudo password on a machine whose node is a system service"

func (s *sudoFlag) register(c *cobra.Command, help string) {
	s.cmd = c
	c.Flags().BoolVar(&s.isSet, "sudo", false, help)
}

// unlock asks for the password on h if sudo needs one, and checks it. A password is never tried on another machine.
func (s *sudoFlag) unlock(h *sshHost) error {
	password := ""
	if h.facts["sudo"] != "free" {
		var err error
		if password, err = s.readPassword(fmt.Sprintf("sudo password of %s on %s: ", render.Sanitize(h.facts["user"]), h.name)); err != nil {
			return fmt.Errorf("--sudo: cannot read the password: %w", err)
		}
	}
	_, err := h.sendCommand("unlock", strings.NewReader(password+"\n"))
	return err
}

func (s *sudoFlag) readPassword(prompt string) (string, error) {
	if in, ok := s.cmd.InOrStdin().(*os.File); ok && render.IsTerminal(in) {
		fmt.Fprint(s.cmd.ErrOrStderr(), prompt)
		defer fmt.Fprintln(s.cmd.ErrOrStderr())
		password, err := term.ReadPassword(in.Fd())
		return string(password), err
	}
	if s.lines == nil {
		s.lines = bufio.NewReader(s.cmd.InOrStdin())
	}
	line, err := s.lines.ReadString('\n')
	if line == "" {
		return "", err
	}
	return strings.TrimRight(line, "\r\n"), nil
}

// elevateIfNeeded makes the session on h continue as root, if the flag is set and only root can change the node.
func (s *sudoFlag) elevateIfNeeded(h *sshHost) error {
	if !s.isSet || !h.facts.NeedsSudo() {
		return nil
	}
	if err := s.unlock(h); err != nil {
		return err
	}
	return h.elevate()
}

// elevate makes a session that has been unlocked continue as root, and collects the facts again.
func (h *sshHost) elevate() (err error) {
	_, _ = io.WriteString(h.stdin, "elevate\n") // if the write fails, the following read reports why
	if err = h.skipBanner(); err == nil {
		h.facts, err = h.sendCommand("probe")
	}
	return err
}
