package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/machines"
)

// upgradeOptions holds the flags of "filch upgrade".
type upgradeOptions struct {
	force, rollBack bool
	sudo            sudoFlag

	announce func() // lists the affected work, and is called before anything changes
}

// NewUpgradeCmd returns the command "filch upgrade".
func NewUpgradeCmd() *cobra.Command {
	var u upgradeOptions
	c := &cobra.Command{
		Use:   "upgrade [flags] [host…]",
		Short: "Install this release on the machines that you added",
		Long: `Install this release of filch on machines that you added with "filch add". Without HOST, filch
upgrades all machines that you added from this machine.

filch first lists the jobs and programs that the upgrade affects. It then upgrades one machine at a time. It waits
for the node's running tasks to finish, and restarts the node with the new binary. If the new release does not start,
filch restores the previous release.

If "filch add" started this machine's node, filch restarts that node last, unless you have left out some of your
machines. Otherwise it prints how to restart the node.

--back refuses a machine whose node has stored jobs that the previous release could not read.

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
	c.Flags().BoolVar(&u.force, "force", false, "replace a newer release, or with --back, roll back even if stored jobs may be damaged")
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
	u.announce = sync.OnceFunc(func() { announceAffectedWork(ctx, r) })
	failed, isAnyUpgraded := "", false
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
		isAnyUpgraded = isAnyUpgraded || err == nil
	}
	if !u.rollBack {
		isLeftOut := func(h addedHost) bool { return !slices.Contains(targets, h.target) }
		u.upgradeOwnNode(ctx, r, stepBeforeOwnNode(!isAnyUpgraded || failed != "", slices.ContainsFunc(added, isLeftOut)))
	}
	return r.close()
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
	}
	u.announce()
	if u.rollBack {
		err = u.prepareRollback(h)
	} else {
		err = sendBinary(h, r)
	}
	if err != nil {
		return "", err
	}
	if err := drainHost(ctx, h, r); err != nil {
		return "", err
	}
	if u.rollBack { // the node may have accepted a job during the drain
		if err := u.prepareRollback(h); err != nil {
			return "", err
		}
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

// prepareRollback selects the previous binary for the next restart, unless that release could not read the node's data.
func (u *upgradeOptions) prepareRollback(h *sshHost) error {
	answer, err := h.sendCommand("back")
	if err != nil || u.force {
		return err
	}
	return h.facts.Rollback(answer)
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
