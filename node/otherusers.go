package node

import (
	"errors"
	"net/http"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal"
)

// This file lets a node that runs as root serve the other users of its machine. They connect to the socket of a group,
// and the node accesses files on their behalf with their permissions.

// parseGroups parses c.Groups.
func (c *Config) parseGroups() error {
	c.groups = nil
	for _, text := range c.Groups {
		g, err := control.ParseGroup(text)
		if err != nil {
			return err
		}
		if g.Right > control.RightSee && !proc.MayChangeUser() {
			return errors.New(clipForError(text) + `: only a node running as root on Linux can run commands as the users who submit them: start it with sudo, or give the group only the "see" right`)
		}
		c.groups = append(c.groups, g)
	}
	return nil
}

// checkOtherUserJob returns an error if a job uses features that are reserved for the user that runs the node.
func (a api) checkOtherUserJob(s *control.Submission) error {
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
		return command.Submitter(), nil // the job runs functions, not commands
	}
	return h.By, nil
}

// createDirProof creates a secret file (a proof) in a job's directory, which peers read to show that they share the
// directory. It uses the permissions of the user that runs the job's commands. Removing the proof deletes whatever file
// is at its path by then, which is safe because only proofs have such names.
func (n *Node) createDirProof(by, dir string) (proof *steal.Proof, err error) {
	err = n.asSubmitter(by, func() (err error) {
		proof, err = steal.NewProof(dir)
		return err
	})
	return proof, err
}

// asSubmitter calls do with the permissions of the user that runs the commands of the submitter by.
func (n *Node) asSubmitter(by string, do func() error) error {
	as, err := n.config.users.Of(by)
	if err != nil {
		return err
	}
	return proc.As(as, do)
}
