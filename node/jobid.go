package node

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal/core"
)

// parseJob parses a job ID of the form HOME/START.NUMBER. HOME is a peer ID, a suffix of one, or a node's name, and
// defaults to this node. If withTask is true, the ID must be followed by a slash and a task index.
func (n *Node) parseJob(s string, withTask bool) (id core.JobID, index uint64, err error) {
	parts := strings.Split(s, "/")
	if withTask {
		last := parts[len(parts)-1]
		if index, err = strconv.ParseUint(last, 10, 64); err != nil || len(parts) < 2 {
			return id, 0, fmt.Errorf("%q is not a task ID: use JOB/INDEX, where INDEX counts from 0", clipForError(s))
		}
		parts = parts[:len(parts)-1]
	}
	if len(parts) > 2 {
		return id, 0, fmt.Errorf("%q is not a job ID: %w", clipForError(s), apierr.ErrBadJobID)
	}
	seq, ok := apiview.ParseSeq(parts[len(parts)-1])
	if !ok {
		return id, 0, fmt.Errorf("%q is not a job ID: %w", clipForError(s), apierr.ErrBadJobID)
	}
	id = core.JobID{Home: core.PeerID(n.self.identity.ID().String()), Seq: seq}
	if len(parts) == 2 {
		id.Home, err = n.findPeer(parts[0])
	}
	return id, index, err
}

// findPeer finds a node by its peer ID, a suffix of that ID, or its name.
func (n *Node) findPeer(name string) (core.PeerID, error) {
	if _, err := peer.Decode(name); err == nil {
		return core.PeerID(name), nil // a list of jobs resolves thousands of IDs, and needs no members for that
	}
	ids, err := searchMembersWithRetry(n, func(all []Member) ([]core.PeerID, error) { return fit.Named([]string{name}, all) })
	switch {
	case err != nil:
		return "", err
	case len(ids) > 1:
		return "", fmt.Errorf("several nodes are called %q, and none of them answers: use a node ID instead", clipForError(name))
	}
	return ids[0], nil
}
