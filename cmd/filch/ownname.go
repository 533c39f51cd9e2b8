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

// nodeNameFile is the file in the data directory that stores a generated node name, such as pi-2. It is written only if
// the node's default name was already taken.
const nodeNameFile = "name"

// startWithUniqueName starts a node. By default a node is named after its machine. If it joins a cluster in which that
// name is taken, startWithUniqueName restarts it with a numbered name, such as pi-2, and stores this name for later
// starts.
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
		return n, nil // keep the duplicate name, since a new one would not survive a restart
	}
	if err := n.Drain(ctx); err != nil {
		return nil, err
	}
	fmt.Fprintf(errs, "filch: another node is already named %s, so this node is named %s (choose a name with --name)\n", render.Sanitize(own), render.Sanitize(name))
	config.Name = name
	return node.Start(ctx, config)
}

// memberNamesTimeout is how long a joining node waits to learn the names of its peers.
const memberNamesTimeout = 2 * time.Second

// waitForMemberNames returns the name of a joining node and the names of its peers.
func waitForMemberNames(ctx context.Context, n *node.Node) (own string, taken []string) {
	ctx, cancel := context.WithTimeout(ctx, memberNamesTimeout)
	defer cancel()
	_ = n.WaitJoined(ctx)
	// After a timeout, use the names that have arrived so far.
	_ = again.Until(ctx, memberNamesTimeout/100, memberNamesTimeout/100, func() (bool, error) {
		all := n.Members()
		own, taken = "", nil
		for _, m := range all {
			if m.Self {
				own = m.Name
			} else {
				taken = append(taken, m.Name)
			}
		}
		return !slices.ContainsFunc(all, hasNotAnnouncedName) && len(taken) > 0, nil
	})
	return own, taken
}
