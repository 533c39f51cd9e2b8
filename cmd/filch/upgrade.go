package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/machines"
)

// An upgrade is what "filch upgrade" was asked for.
type upgrade struct{ force, back bool }

// newUpgradeCmd is `filch upgrade`.
func newUpgradeCmd() *cobra.Command {
	var u upgrade
	c := &cobra.Command{
		Use:   "upgrade [flags] [host…]",
		Short: "Bring this release to machines that were added",
		Long: `Copy this program to machines that were added with "filch add", and restart their nodes with it, one after another: each
starts nothing more, finishes what runs there, and is restarted, while the others go on. Without HOST, these are all machines
that you have added from here. A release that does not start is taken back by itself.

The first machine that fails ends the upgrade.`,
		Example: "  filch upgrade\n  filch upgrade pc2 --back",
		Args:    arguments(0, 1<<10, "which machines, as for ssh"),
		RunE: func(c *cobra.Command, args []string) error {
			return u.all(contextOf(c), args, c.OutOrStdout(), c.ErrOrStderr())
		},
	}
	c.Flags().BoolVar(&u.force, "force", false, "replace a newer release, too")
	c.Flags().BoolVar(&u.back, "back", false, "return to the release that was there before")
	return c
}

func (u *upgrade) all(ctx context.Context, targets []string, out, errs io.Writer) error {
	added, err := listAddedHosts()
	if err != nil {
		return err
	}
	for i, target := range targets {
		targets[i] = addedAs(added, target).target
	}
	if len(targets) == 0 {
		for _, h := range added {
			targets = append(targets, h.target)
		}
	}
	if len(targets) == 0 {
		return errors.New("upgrade: no machine was added from here: say which, as for ssh")
	}
	r := newHostReport(out, errs, targets)
	hosts := logInAll(ctx, targets, r)
	defer func() {
		for _, h := range hosts {
			h.close()
		}
	}()
	failed := ""
	for _, h := range hosts {
		if failed != "" {
			r.ended(h.name, fmt.Sprintf("is as it was, since %s failed", failed), nil)
			continue
		}
		text, err := u.one(ctx, h, r)
		r.ended(h.name, text, err)
		if refused := machines.Refusal(""); err != nil && !errors.As(err, &refused) {
			failed = h.name
		}
	}
	err = r.close()
	if !u.back {
		mentionOwnNode(ctx, errs)
	}
	return err
}

// mentionOwnNode prints a line if the node of this machine, which no upgrade restarts, has another release than this program.
func mentionOwnNode(ctx context.Context, errs io.Writer) {
	client, err := new(localNode).find(ctx)
	if err != nil {
		return
	}
	if n, err := client.Node(ctx); err == nil && !strings.HasPrefix(ownRelease().Version, n.Version) { // a node cuts a long version
		fmt.Fprintf(errs, "filch: the node of this machine still has release %s: restart it, as with \"filch leave\" and \"filch up\"\n", plain(n.Version))
	}
}

// one upgrades a machine, and says what it has now.
func (u *upgrade) one(ctx context.Context, h *sshHost, r *hostReport) (string, error) {
	arch, err := h.facts.Arch()
	if err != nil {
		return "", err
	}
	own := staticBinary{}
	if !u.back {
		if own, err = binaryFor(arch); err != nil {
			return "", err
		}
	}
	do, err := h.facts.Upgrade(ownRelease(), own.sum, u.force || u.back)
	switch {
	case err != nil:
		return "", err
	case do.Current:
		return "has this release", nil
	case u.back:
		_, err = h.order("back")
	default:
		err = sendBinary(h, r)
	}
	if err != nil {
		return "", err
	}
	if err := drainHost(ctx, h, r); err != nil {
		return "", err
	}
	r.doing(h.name, "restarting")
	if _, err := h.order("swap"); err != nil {
		return "", err
	}
	if u.back {
		return "has the release from before", nil
	}
	return "upgraded", nil
}

// drainSeconds is how often a drain says what it waits for.
const drainSeconds = 5

// drainHost returns when nothing runs on a machine any more. It starts work again when the login ends.
func drainHost(ctx context.Context, h *sshHost, r *hostReport) error {
	r.doing(h.name, "draining")
	for {
		answer, err := h.order(fmt.Sprint("drain ", drainSeconds))
		if err != nil {
			return err
		}
		what, waits := answer["waits"]
		if !waits {
			return nil
		}
		r.waiting(h.name, "waits for "+cmp.Or(plain(what), "what runs there"))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}
