package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/machines"
)

// upgradeOptions holds the flags of "filch upgrade".
type upgradeOptions struct {
	force, rollBack bool
	sudo            sudoFlag
}

// NewUpgradeCmd returns the command "filch upgrade".
func NewUpgradeCmd() *cobra.Command {
	var u upgradeOptions
	c := &cobra.Command{
		Use:   "upgrade [flags] [host…]",
		Short: "Install this release on the machines that you added",
		Long: `Install this release of filch on machines that you added with "filch add". Without HOST, filch
upgrades all machines that you added from this machine.

filch upgrades one machine at a time, so the rest of the cluster keeps working. It waits for the node's running
tasks to finish, and then restarts the node with the new binary. If the new release does not start, filch restores
the previous release.

The upgrade stops at the first machine that fails.`,
		Example: "  filch upgrade\n  filch upgrade pc2 --back",
		Args:    cli.Arguments(0, 1<<10, "the machines' ssh destinations"),
		RunE: func(c *cobra.Command, args []string) error {
			targets, err := destinations(args)
			if err != nil {
				return err
			}
			return u.upgradeHosts(cli.ContextOf(c), targets, c.OutOrStdout(), c.ErrOrStderr())
		},
	}
	c.Flags().BoolVar(&u.force, "force", false, "install this release even on machines that have a newer release")
	c.Flags().BoolVar(&u.rollBack, "back", false, "roll back to the release that was installed before the last upgrade")
	u.sudo.register(c, sudoHelp)
	return c
}

func (u *upgradeOptions) upgradeHosts(ctx context.Context, targets []string, out, errs io.Writer) error {
	added, err := listAddedHosts()
	if err != nil {
		return err
	}
	for i, target := range targets {
		targets[i] = findAddedHost(added, target).target
	}
	if len(targets) == 0 {
		for _, h := range added {
			targets = append(targets, h.target)
		}
	}
	if len(targets) == 0 {
		return errors.New("upgrade: no machines were added from this machine: give the ssh destinations of the machines to upgrade")
	}
	r := newProgressReport(out, errs, targets)
	failed := ""
	for h := range newLoginQueue(u.sudo.elevateIfNeeded, r).all(ctx, targets) {
		if failed != "" {
			r.printResult(h.name, nil, fmt.Sprintf("was skipped, because %s failed", failed))
			h.close()
			continue
		}
		text, err := u.upgradeHost(ctx, h, r)
		h.close()
		r.printResult(h.name, err, text, h.facts.ProfileAdvice(), h.facts.SelectionAdvice())
		if refused := machines.Refusal(""); err != nil && !errors.As(err, &refused) {
			failed = h.name
		}
	}
	err = r.close()
	if !u.rollBack {
		warnIfLocalReleaseDiffers(ctx, errs)
	}
	return err
}

// warnIfLocalReleaseDiffers prints a notice if this machine's node runs a different release than this program, because
// "filch upgrade" does not restart the local node.
func warnIfLocalReleaseDiffers(ctx context.Context, errs io.Writer) {
	client, err := new(cli.LocalNode).FindRunning(ctx)
	if err != nil {
		return
	}
	// Compare by prefix, because a node truncates a long version string.
	if n, err := client.Node(ctx); err == nil && !strings.HasPrefix(ownRelease().Version, n.Version) {
		fmt.Fprintf(errs, "filch: this machine's node is still running release %s: restart it, for example with \"filch leave\" and \"filch up\"\n", render.Sanitize(n.Version))
	}
}

// upgradeHost upgrades or rolls back one machine, and returns the result to print.
func (u *upgradeOptions) upgradeHost(ctx context.Context, h *sshHost, r *progressReport) (string, error) {
	arch, err := h.facts.Arch()
	if err != nil {
		return "", err
	}
	own := staticBinary{}
	if !u.rollBack {
		if own, err = binaryFor(arch); err != nil {
			return "", err
		}
	}
	plan, err := h.facts.Upgrade(ownRelease(), own.checksum, u.force || u.rollBack)
	switch {
	case err != nil:
		return "", err
	case plan.Current:
		return "already has this release", nil
	case u.rollBack:
		_, err = h.sendCommand("back")
	default:
		err = sendBinary(h, r)
	}
	if err != nil {
		return "", err
	}
	if err := drainHost(ctx, h, r); err != nil {
		return "", err
	}
	r.setStep(h.name, "restarting")
	answer, err := h.sendCommand("swap")
	if err != nil {
		return "", err
	}
	maps.Copy(h.facts, answer)
	if u.rollBack {
		return "rolled back to the previous release", nil
	}
	return "upgraded", nil
}

// drainReportSeconds is how often drainHost updates its report of the work that it is waiting for, in seconds.
const drainReportSeconds = 5

// drainHost cordons the node on h and waits until it has no running tasks. The remote script uncordons the node when
// the ssh session ends.
func drainHost(ctx context.Context, h *sshHost, r *progressReport) error {
	r.setStep(h.name, "draining")
	for {
		answer, err := h.sendCommand(fmt.Sprint("drain ", drainReportSeconds))
		if err != nil {
			return err
		}
		what, waits := answer["waits"]
		if !waits {
			return nil
		}
		r.setWaitingStep(h.name, "is waiting for "+cmp.Or(render.Sanitize(what), "its running tasks"))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}
