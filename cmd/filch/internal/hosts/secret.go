package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/usertext"
)

// A secretRotation replaces the cluster's secret. It holds the flags of "filch secret rotate" and "filch expel".
type secretRotation struct {
	local        cli.LocalNode
	keyFile      string
	nodesToExpel []string
	force        bool
	warned       bool // the user has been warned of unfetched results
}

const operatorKeyHelp = `The first time that you change the cluster's secret, filch creates a key file, the
operator key. From then on, you need this key to change the secret, to trust a node or to expel one. No node needs the key, so
move it off the machine and keep a backup. To use it on another machine, pass it with --key:

  ssh web1 filch expel web3 --key - < operator-key`

// NewSecretCmd returns the command "filch secret".
func NewSecretCmd() *cobra.Command {
	c := &cobra.Command{
		Use:   "secret",
		Short: "Manage the cluster's secret",
		Args:  cli.NoArguments,
		RunE:  func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	var r secretRotation
	rotate := &cobra.Command{
		Use:   "rotate [flags]",
		Short: "Replace the cluster's secret without stopping the cluster",
		Long: `Replace the cluster's secret while the cluster keeps working. All earlier join strings become
invalid. A node that is offline receives the new secret when it returns.

` + operatorKeyHelp,
		Example: "  filch secret rotate\n  filch secret rotate --without web3",
		Args:    cli.NoArguments,
		RunE:    func(c *cobra.Command, _ []string) error { return r.run(c) },
	}
	r.register(rotate)
	rotate.Flags().StringArrayVar(&r.nodesToExpel, "without", nil,
		"expel `NODE`, given by name or ID, by withholding the new secret from it; may be repeated")
	cli.CompleteFlag(rotate, "without", r.local.CompleteNodes(0))
	c.AddCommand(rotate)
	return c
}

// NewExpelCmd returns the command "filch expel".
func NewExpelCmd() *cobra.Command {
	var r secretRotation
	c := &cobra.Command{
		Use:   "expel [flags] node",
		Short: "Permanently lock a node out of the cluster",
		Long: `Permanently lock a node out of the cluster. filch replaces the cluster's secret and withholds the
new secret from NODE. The other nodes drop their connections to NODE and restart its tasks. To let those tasks
finish instead, run "filch drain" first.

` + operatorKeyHelp,
		Example: "  filch expel web3",
		Args:    cli.Arguments(1, 1, "one node"), ValidArgsFunction: r.local.CompleteNodes(1),
		RunE: func(c *cobra.Command, args []string) error {
			r.nodesToExpel = args
			return r.run(c)
		},
	}
	r.register(c)
	return c
}

func (r *secretRotation) register(c *cobra.Command) {
	r.local.Register(c)
	c.Flags().StringVar(&r.keyFile, "key", "",
		"read the operator key from `FILE`, or from standard input if FILE is - (default: filch/operator-key in "+
			"your configuration directory)")
	c.Flags().BoolVar(&r.force, "force", false,
		"change the secret even if some nodes run a release that is too old to receive it; those nodes are "+
			"disconnected until you upgrade them")
}

func (r *secretRotation) run(c *cobra.Command) error {
	ctx, errs := cli.ContextOf(c), c.ErrOrStderr()
	client, err := r.local.Find(ctx)
	if err != nil {
		return err
	}
	status, err := client.Secret(ctx)
	if err != nil {
		return err
	}
	expelled, err := resolveMembers(status, r.nodesToExpel)
	if err != nil {
		return err
	}
	asked, err := client.Node(ctx)
	if err != nil {
		return err
	}
	// Check this before an operator key is created for a rotation that cannot succeed.
	if slices.ContainsFunc(expelled, func(id peer.ID) bool { return id.String() == asked.ID }) {
		return fmt.Errorf("%s is this machine's node, and a node cannot expel itself: run this command on another machine of the cluster", render.Sanitize(asked.Name))
	}
	if lost := matchingMemberNames(status, func(m control.SecretMember) bool {
		return m.Has == control.CannotRotate && !slices.Contains(expelled, memberPeerID(m))
	}); len(lost) > 0 && !r.force {
		return fmt.Errorf("%s: these nodes run an earlier release that cannot receive a new cluster secret, and would be cut off until they are upgraded: upgrade them first, or use --force", render.NameList(lost))
	}
	in, err := rotationsOf(status)
	if err != nil {
		return err
	}
	if len(expelled) > 0 && !r.warned {
		warnOfUnfetchedResults(ctx, client, r.nodesToExpel, errs)
	}
	key, err := r.loadOrCreateKey(len(in) == 0, c.InOrStdin(), errs)
	if err != nil {
		return err
	}
	after, err := rotateSecret(ctx, client, status, in, key, expelled, identity.TrustListOf(in))
	if err != nil {
		return err
	}
	// Restore the names from before the rotation, because the cluster forgets the names of expelled nodes.
	for i, m := range after.Members {
		if k := slices.IndexFunc(status.Members, func(was control.SecretMember) bool { return was.ID == m.ID }); k >= 0 {
			after.Members[i].Name = status.Members[k].Name
		}
	}
	after.Members = slices.DeleteFunc(after.Members, func(m control.SecretMember) bool {
		return m.Has == control.IsExpelled && !slices.Contains(expelled, memberPeerID(m))
	})
	return r.printResult(c.OutOrStdout(), after)
}

// rotationsOf returns the rotations that are in force.
func rotationsOf(status control.Secret) (all []identity.Rotation, err error) {
	if status.AwaitsTrustList {
		return nil, errors.New("this node lacks the cluster's list of trusted nodes, so it trusts nobody: try again when it has reached another node")
	}
	all = make([]identity.Rotation, len(status.Rotations))
	for i, b := range status.Rotations {
		if all[i], err = identity.ParseRotation(b); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// rotateSecret generates a new secret, authorises it with the operator key, and sends it to the local node. in holds
// the cluster's earlier rotations.
func rotateSecret(ctx context.Context, client *control.Client, status control.Secret, in []identity.Rotation, key identity.Operator, expelled []peer.ID, trust identity.TrustList) (after control.Secret, err error) {
	root, err := identity.ClusterOf(status.Root)
	if err != nil {
		return after, err
	}
	members := make([]peer.ID, len(status.Members))
	for i, m := range status.Members {
		members[i] = memberPeerID(m)
	}
	secret := identity.NewSecret()
	statement, err := identity.RotateTrusting(key, root, in, secret, members, expelled, trust)
	if errors.Is(err, identity.ErrOperator) {
		return after, fmt.Errorf("%w: use --key to give the operator key file that was created when the secret was first changed", err)
	}
	if err != nil {
		return after, err
	}
	return client.Rotate(ctx, control.Rotation{Rotation: statement.Marshal(), Secret: secret.Encode()})
}

// memberPeerID returns a member's peer ID. If the node sent an invalid ID, it returns "", which matches no member.
func memberPeerID(m control.SecretMember) peer.ID {
	id, err := peer.Decode(m.ID)
	if err != nil {
		return ""
	}
	return id
}

// resolveMembers converts names and IDs to peer IDs. Any member can take any name, even the ID of another node.
func resolveMembers(status control.Secret, names []string) (all []peer.ID, err error) {
	for _, name := range names {
		if id, err := peer.Decode(name); err == nil {
			all = append(all, id)
			continue
		}
		var found []string
		for _, m := range status.Members {
			if m.Name == name {
				all, found = append(all, memberPeerID(m)), append(found, m.ID+" ("+m.State+")")
			}
		}
		switch {
		case len(found) > 1:
			return nil, fmt.Errorf("%s: %d nodes have this name: give one of their IDs instead: %s", render.Sanitize(name), len(found), strings.Join(found, ", "))
		case len(found) == 0:
			return nil, fmt.Errorf("%q does not identify exactly one node: give a name or a node ID from \"filch nodes\"", name)
		}
	}
	return all, nil
}

// matchingMemberNames returns the names of the members for which fits returns true.
func matchingMemberNames(status control.Secret, fits func(control.SecretMember) bool) (all []string) {
	for _, m := range status.Members {
		if fits(m) {
			all = append(all, render.Sanitize(m.Name))
		}
	}
	return all
}

func (r *secretRotation) printResult(w io.Writer, status control.Secret) error {
	has := func(what string) []string {
		return matchingMemberNames(status, func(m control.SecretMember) bool { return m.Has == what })
	}
	text := fmt.Sprintf("the cluster has a new secret, and %d of its nodes have received it; earlier join strings no longer work\n", len(has(control.HasSecret)))
	for _, line := range []struct{ what, says string }{
		{control.LacksSecret, "these nodes will receive the secret when they come back"},
		{control.CannotRotate, "these nodes will receive the secret when they are upgraded"},
		{control.IsExpelled, "expelled"},
	} {
		if some := has(line.what); len(some) > 0 {
			text += line.says + ": " + render.NameList(some) + "\n"
		}
	}
	_, err := io.WriteString(w, text)
	return err
}

// maxKeyFileSize is the maximum size of an operator key file, in bytes.
const maxKeyFileSize = 64 << 10

// loadOrCreateKey reads the operator key. If this is the cluster's first rotation and the key file does not exist, it
// creates a key and syncs it to disk before it returns.
func (r *secretRotation) loadOrCreateKey(first bool, stdin io.Reader, errs io.Writer) (key identity.Operator, err error) {
	name := r.keyFile
	if name == "-" {
		return parseKey(stdin, "standard input")
	}
	if name == "" {
		dir, err := os.UserConfigDir()
		if err != nil {
			return key, fmt.Errorf("cannot find the default location of the operator key; give its file with --key: %w", err)
		}
		name = filepath.Join(dir, "filch", "operator-key")
	}
	f, err := os.Open(name)
	switch {
	case err == nil:
		defer f.Close()
		return parseKey(f, name)
	case !errors.Is(err, fs.ErrNotExist):
		return key, err
	case !first:
		return key, fmt.Errorf("%s: the operator key file does not exist: use --key to give the file that holds this cluster's operator key", name)
	}
	key = identity.NewOperator()
	if err := storeKey(name, key); err != nil {
		return key, fmt.Errorf("cannot save the operator key: %w", err)
	}
	fmt.Fprintf(errs, "filch: created the operator key %s, which you need to change the secret again: move it off this machine and keep a backup\n", name)
	return key, nil
}

func parseKey(r io.Reader, name string) (key identity.Operator, err error) {
	text, err := usertext.ReadFrom(r, name, maxKeyFileSize)
	if err != nil {
		return key, err
	}
	if key, err = identity.ParseOperator(string(text)); err != nil {
		return key, fmt.Errorf("%s: %w", name, err)
	}
	return key, nil
}

// storeKey writes key to a new file and syncs it to disk. It fails if the file exists.
func storeKey(name string, key identity.Operator) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(key.Encode() + "\n")
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		os.Remove(name)
	}
	return err
}
