package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/machines"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/node"
)

// nodeNameFile is in the data directory if the node's name is neither the machine's nor chosen by the user.
const nodeNameFile = "name"

// startWithUniqueName starts a node. A node without a name is called as the machine. If it joins a cluster with a member of this name, it gets a number, as
// pi-2, and keeps it.
func startWithUniqueName(ctx context.Context, config node.Config, errs io.Writer) (*node.Node, error) {
	file := filepath.Join(config.DataDir, nodeNameFile)
	if config.Name == "" && config.DataDir != "" {
		if stored, err := os.ReadFile(file); err == nil {
			config.Name = strings.TrimSpace(string(stored))
		}
	}
	n, err := node.Start(ctx, config)
	if err != nil || config.Name != "" || config.DataDir == "" || len(config.Join) == 0 {
		return n, err
	}
	own, taken := waitForMemberNames(ctx, n)
	name := machines.FreeName(own, taken)
	if own == "" || name == own {
		return n, nil
	}
	if err := os.WriteFile(file, []byte(name+"\n"), 0o600); err != nil {
		return n, nil // the other name would not last
	}
	if err := n.Drain(ctx); err != nil {
		return nil, err
	}
	fmt.Fprintf(errs, "filch: another node is already named %s, so this node is named %s (choose a name with --name)\n", render.Sanitize(own), render.Sanitize(name))
	config.Name = name
	return node.Start(ctx, config)
}

// memberNamesTimeout is how long a new node waits for the names of the others.
const memberNamesTimeout = 2 * time.Second

// waitForMemberNames returns the names of a node that joins, and of the other members.
func waitForMemberNames(ctx context.Context, n *node.Node) (own string, taken []string) {
	ctx, cancel := context.WithTimeout(ctx, memberNamesTimeout)
	defer cancel()
	_ = n.WaitJoined(ctx)
	_ = again.Until(ctx, memberNamesTimeout/100, memberNamesTimeout/100, func() (bool, error) { // those that are known by then count
		all := n.Members()
		own, taken = "", nil
		for _, m := range all {
			if m.Self {
				own = m.Name
			} else {
				taken = append(taken, m.Name)
			}
		}
		return !slices.ContainsFunc(all, isAwaitingName) && len(taken) > 0, nil
	})
	return own, taken
}
