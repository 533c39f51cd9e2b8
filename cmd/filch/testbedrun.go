package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/compose"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/experiment"
	"github.com/filchsched/filch/cmd/filch/internal/router"
)

// This file has the subcommands of "filch testbed" that act on a running testbed.

const (
	rackLinkHelp = "set the `PROPERTIES` of the links between the racks of a zone: any of rtt, rate and loss"
	zoneLinkHelp = "set the `PROPERTIES` of the links between zones, such as rtt=80ms,rate=10mbit,loss=1%"
)

// onRunningTestbed gives c the flag --project, and makes it call run with the testbed of that name.
func onRunningTestbed(c *cobra.Command, run func(ctx context.Context, engine *compose.Engine, plan *compose.Plan, args []string) error) *cobra.Command {
	project := c.Flags().String("project", compose.DefaultPlan().Project, "act on the testbed called `NAME`")
	c.RunE = func(c *cobra.Command, args []string) error {
		ctx, stop := cli.SignalContext(cli.ContextOf(c))
		defer stop()
		engine, err := compose.Find(ctx)
		if err != nil {
			return err
		}
		plan, err := engine.PlanOf(ctx, *project)
		if err != nil {
			return err
		}
		return run(ctx, engine, plan, args)
	}
	return c
}

// newTestbedLinkCmd returns the command "filch testbed link".
func newTestbedLinkCmd() *cobra.Command {
	var change router.Change
	c := &cobra.Command{
		Use:   "link",
		Short: "Show or change the round trip, rate and loss of a running testbed's links",
		Long: `Change the links of a running testbed, and print their properties and the bytes that have crossed them.
Properties that you do not name stay as they are. Rate and loss apply to each direction, and rate=0 removes the
limit. Traffic within a rack crosses no link.`,
		Args: func(c *cobra.Command, args []string) error {
			return errors.Join(cli.NoArguments(c, args), new(router.Link).Set(change.RackLink), new(router.Link).Set(change.ZoneLink))
		},
	}
	c.Flags().StringVar(&change.RackLink, "rack-link", "", rackLinkHelp)
	c.Flags().StringVar(&change.ZoneLink, "zone-link", "", zoneLinkHelp)
	return onRunningTestbed(c, func(ctx context.Context, engine *compose.Engine, plan *compose.Plan, _ []string) error {
		state, err := engine.Route(ctx, plan, change)
		if err != nil {
			return err
		}
		fmt.Fprintf(c.OutOrStdout(), "between racks  %v (%.1f MB so far)\nbetween zones  %v (%.1f MB so far)\n",
			state.RackLink, float64(state.RackBytes)/1e6, state.ZoneLink, float64(state.ZoneBytes)/1e6)
		if len(state.Cut) > 0 {
			fmt.Fprintln(c.OutOrStdout(), "cut off       ", strings.Join(state.Cut, " "))
		}
		return nil
	})
}

// newTestbedFaultCmds returns the commands "filch testbed kill", "pause", "cut" and "heal".
func newTestbedFaultCmds() (all []*cobra.Command) {
	for action, short := range map[string]string{
		compose.Kill:  "Kill a testbed's node, such as r2n1, or all nodes of a rack, such as r2",
		compose.Pause: "Freeze a testbed's node, or all nodes of a rack",
		compose.Cut:   "Cut a testbed's node off from all other nodes, or a rack from all other racks",
		compose.Heal:  "Restart, thaw and reconnect a testbed's node or rack",
	} {
		c := &cobra.Command{Use: action + " [flags] node|rack", Short: short, Args: cli.Arguments(1, 1, "one node or rack")}
		all = append(all, onRunningTestbed(c, func(ctx context.Context, engine *compose.Engine, plan *compose.Plan, args []string) error {
			fault, err := plan.Fault(action, args[0])
			if err != nil {
				return err
			}
			return engine.Inject(ctx, plan, fault)
		}))
	}
	return all
}

// newTestbedRunCmd returns the command "filch testbed run".
func newTestbedRunCmd() *cobra.Command {
	var e experiment.Experiment
	c := &cobra.Command{
		Use:   "run [flags] bag|search|sort|pipeline|gateway|-- command...",
		Short: "Measure a workload on a running testbed, with and without topology",
		Long: `Run a workload on the node r1n1 of a running testbed, and compare three setups: "topology", in which the
nodes know their racks and zones; "flat", in which they all claim to be in one rack while the links stay as they
are; and "single", in which r1n1 is alone. The workload "sort" also runs as "unlabelled", in which the nodes judge
distances by their round trips. Each trial gets a new cluster in the testbed's containers. Your own cluster is
stopped meanwhile, and returns afterwards with all faults healed.

` + experiment.DescribeWorkloads() + `
To measure your own command line, put it after "--". The exit code is not 0 if it fails, or if a task does not have
exactly one outcome.`,
		Example: `  filch testbed run search
  filch testbed run bag --at 2s:cut:r3 --at 15s:heal:r3
  filch testbed run -- filch run -N0 sleep 1 ::: $(seq 30)`,
		Args: func(c *cobra.Command, args []string) error {
			if c.ArgsLenAtDash() == 0 && len(args) > 0 {
				e.Command = args
			} else if len(args) == 1 {
				e.Workload = args[0]
			}
			if !c.Flags().Changed("setups") {
				e.Setups = experiment.DefaultSetups(e.Workload)
			}
			return e.Check()
		},
	}
	f := c.Flags()
	f.SortFlags = false
	f.IntVar(&e.Rounds, "rounds", 3, "repeat each setup `N` times, except for \"single\"")
	f.StringSliceVar(&e.Setups, "setups", experiment.DefaultSetups(""), "compare these `SETUPS`, which may include \"unlabelled\"")
	f.StringArrayVar(&e.Events, "at", nil,
		"apply a fault at `TIME:ACTION:TARGET`, such as 2s:cut:r3; the action is kill, pause, cut or heal; may be repeated")
	f.StringVar(&e.Out, "out", "filch-results", "save the CSV file, the traces and the output in a new directory in `DIR`")
	return onRunningTestbed(c, func(ctx context.Context, engine *compose.Engine, plan *compose.Plan, _ []string) error {
		return e.Run(ctx, engine, plan, c.OutOrStdout(), c.ErrOrStderr())
	})
}
