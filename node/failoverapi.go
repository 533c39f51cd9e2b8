package node

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal/core"
)

// This file connects the node to package failover, which lets jobs outlive their home node.

// replicasDir is the subdirectory of the data directory that holds the logs of job replicas.
const replicasDir = "copies"

// openReplicas opens the logs of job replicas. A node without a data directory or a network has none.
func (w *work) openReplicas(n *Node, self core.PeerID) (err error) {
	if n.self.dir == "" || n.network == nil {
		return nil
	}
	w.replicas, err = copies.Open(copies.Config{
		Self: string(self), Dir: filepath.Join(n.self.dir, replicasDir), Network: peerStreams{n.network.wire}, Clock: proc.Clock, Log: n.log,
		Accepts: slices.Contains(n.config.Accept, KindExec), Name: n.nameOf, Until: w.commands.Leash,
	})
	if err == nil {
		w.files.UseReplicas(w.replicas)
	}
	return err
}

// submitReplicated submits a job, with replicas if it asks for any.
func (w *work) submitReplicated(ctx context.Context, c *CommandJob, s home.Submission) (*home.Job, error) {
	if c.Copies == 0 {
		return w.table.Submit(ctx, s)
	}
	if c.Keep {
		return nil, errors.New("copies: --copies cannot be combined with --keep, because a command could then run twice if another node takes over the job")
	}
	dir := c.Dir
	if c.Anywhere {
		dir = ""
	}
	return w.failover.Submit(ctx, s, dir, c.Copies, c.receivedFiles)
}

// Take implements control.Backend.
func (a api) Take(ctx context.Context, name string, force bool) (t control.Taken, err error) {
	if err := a.checkReady(); err != nil {
		return t, err
	}
	return a.node.work.failover.Take(context.WithoutCancel(ctx), name, force)
}

// Follow implements control.Backend.
func (a api) Follow(name string) string {
	if a.checkReady() != nil || a.node.work.replicas == nil {
		return ""
	}
	id, _, err := a.node.parseJob(name, false)
	if err != nil {
		return ""
	}
	return cmp.Or(a.node.work.files.Remote.Successor(id.String()), a.node.work.replicas.Next(id.String()))
}
