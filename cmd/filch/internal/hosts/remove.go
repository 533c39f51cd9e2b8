package hosts

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/machines"
)

// A removal is what "filch remove" was asked for.
type removal struct {
	force, expel, yes bool
	rotation          rotation
}

// NewRemoveCmd returns the command "filch remove".
func NewRemoveCmd() *cobra.Command {
	var r removal
	c := &cobra.Command{
		Use:   "remove [flags] host",
		Short: `Uninstall a node that "filch add" installed`,
		Long: `Uninstall the node that "filch add" installed on HOST. filch waits for the node's running tasks,
stops the node, and deletes the cluster's secret and the installed files from that machine.

filch refuses to remove a node that has the only copy of a job or its results. With --force, filch removes the node
anyway and deletes those jobs. If a deleted job is unfinished, filch stops the node without waiting for its running
tasks.

If the machine is lost or no longer trusted, add --expel. The other nodes then switch to a new secret, and all
earlier join strings become invalid.

` + aboutOperatorKey,
		Example: "  filch remove pc2\n  filch remove --expel lab3",
		Args:    cli.Arguments(1, 1, "one machine's ssh destination"),
		RunE: func(c *cobra.Command, args []string) error {
			added, err := listAddedHosts()
			if err != nil {
				return err
			}
			host := addedAs(added, args[0])
			if !r.expel {
				return r.remove(cli.ContextOf(c), host.target, c.OutOrStdout(), c.ErrOrStderr())
			}
			return r.expelAndRemove(c, host)
		},
	}
	r.rotation.local.Register(c)
	c.Flags().BoolVar(&r.force, "force", false,
		"remove the node even if jobs or results exist only on that machine; those jobs and results are lost")
	c.Flags().BoolVar(&r.expel, "expel", false,
		"also change the cluster's secret, so that a lost or untrusted machine cannot rejoin")
	c.Flags().BoolVar(&r.yes, "yes", false, "with --expel, do not ask for confirmation")
	c.Flags().StringVar(&r.rotation.keyFile, "key", "",
		"with --expel, read the operator key from `FILE`, or from standard input if FILE is -")
	return c
}

func (r *removal) remove(ctx context.Context, target string, out, errs io.Writer) error {
	report := newHostReport(out, errs, []string{target})
	h, err := logIn(ctx, target)
	if err == nil {
		defer h.close()
		err = r.one(ctx, h, report)
	}
	if err == nil {
		n, _ := h.facts.Node()
		err = forgetHost(target, n.ID)
	}
	report.ended(h.name, "removed", err)
	return report.close()
}

func (r *removal) one(ctx context.Context, h *sshHost, report *hostReport) error {
	do, err := r.decide(h)
	if err != nil {
		return err
	}
	if do.Drain && !r.expel {
		if err := drainHost(ctx, h, report); err != nil {
			return err
		}
		if _, err := r.decide(h); err != nil { // a job may have been left there meanwhile
			return err
		}
	}
	report.doing(h.name, "removing")
	_, err = h.order("remove")
	return err
}

func (r *removal) decide(h *sshHost) (machines.Removal, error) {
	answer, err := h.order("jobs")
	if err != nil {
		return machines.Removal{}, err
	}
	return h.facts.Removal(answer["jobs"], r.force)
}

// expelAndRemove expels the machine's node first, since what is installed there may not obey.
func (r *removal) expelAndRemove(c *cobra.Command, host addedHost) error {
	target := host.target
	if !r.yes {
		fmt.Fprintf(c.ErrOrStderr(), "This changes the cluster's secret to lock out %s. All existing join strings will stop working. Continue? [y/N] ", hostName(target))
		answer, err := bufio.NewReader(c.InOrStdin()).ReadString('\n')
		if !strings.HasPrefix(strings.ToLower(answer), "y") {
			return errors.Join(errors.New("nothing was changed"), ignoreEnd(err))
		}
	}
	r.rotation.without = []string{cmp.Or(host.id, hostName(target))}
	if err := r.rotation.run(c); err != nil {
		return err
	}
	if err := forgetHost(target, host.id); err != nil { // "filch upgrade" would look for a lost machine for ever
		return err
	}
	r.force = true
	return r.remove(cli.ContextOf(c), target, c.OutOrStdout(), c.ErrOrStderr())
}

// ignoreEnd returns nil for the end of a file.
func ignoreEnd(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
