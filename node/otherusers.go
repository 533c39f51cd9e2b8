package node

import (
	"errors"
	"net/http"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal"
)

// This file has what a node of root does for other users of its machine. They ask at the socket of a group, and what the node opens for them it opens with their rights.

// parseGroups reads Groups.
func (c *Config) parseGroups() error {
	c.groups = nil
	for _, text := range c.Groups {
		g, err := control.ParseGroup(text)
		if err != nil {
			return err
		}
		if g.Right > control.RightSee && !proc.MayChangeUser() {
			return errors.New(clip(text) + `: only a node running as root on Linux can run commands as the users who submit them: start it with sudo, or give the group only the "see" right`)
		}
		c.groups = append(c.groups, g)
	}
	return nil
}

// checkGuestJob returns why a job of another user is refused.
func (a api) checkGuestJob(s *control.Submission) error {
	refused := func(message, hint string) error {
		return &control.Error{Status: http.StatusForbidden, Message: message, Reason: control.ReasonForbidden, Hint: hint}
	}
	switch {
	case s.Carry || len(s.Send)+len(s.Fetch) > 0:
		return refused("carry: only the user who runs the node may send files with a job, because the node cannot read other users' files", "use a directory that the nodes share, or --anywhere")
	case s.Nice < 0:
		return refused("nice: only the user who runs the node may set a negative value", "use a value of 0 or more")
	case s.Proof != nil:
		return refused("proof: the request may contain the \"proof\" field only if the job is submitted from another machine", "remove the field")
	}
	return nil
}

// Owner implements control.Backend.
func (a api) Owner(name string) (string, error) {
	j, err := a.findJob(name)
	if err != nil {
		return "", err
	}
	h, err := command.DecodeHeader(j.Header())
	if err != nil {
		return command.Submitter(), nil // it runs functions
	}
	return h.By, nil
}

// proveDir makes a proof of a job's directory, with the rights of the user that runs its commands. Its end removes the file whatever is at the path by then: only proofs
// have such names.
func (n *Node) proveDir(by, dir string) (proof *steal.Proof, err error) {
	as, err := n.config.users.Of(by)
	if err != nil {
		return nil, err
	}
	err = proc.As(as, func() (err error) {
		proof, err = steal.NewProof(dir)
		return err
	})
	return proof, err
}
