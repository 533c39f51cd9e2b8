package run

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/defaults"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal/core"
)

// clusterOptions are the flags of "filch run" that control which nodes may run commands, and what happens when a
// connection is lost.
type clusterOptions struct {
	jobOptions
	maxLevel   string
	crashLimit int
	join       []string
	joinFile   string
}

// Values of --max-level and --cut-off.
const (
	levelHost, levelRack, levelZone, levelRemote = "host", "rack", "zone", "remote"
	cutOffStop, cutOffKeep                       = "stop", "keep"
)

func (o *clusterOptions) register(c *cobra.Command) {
	f := c.Flags()
	o.jobOptions.register(f, "with --detach, ")
	o.cores = "" // without --cores, a command declares no core count
	o.files.registerTransfer(f)
	f.BoolVar(&o.demands.Local, "local", false, "run all commands on this machine, without contacting any node")
	f.StringArrayVar(&o.env, "env", nil,
		"set the environment variable `NAME=VALUE` for the commands; NAME alone copies the value from your "+
			"environment, which commands do not inherit under --anywhere; may be repeated")
	o.registerMaxLevel(f)
	f.IntVar(&o.crashLimit, "crash-limit", 0,
		"stop restarting a command, and count it as failed, once `N` nodes have crashed or disconnected while "+
			fmt.Sprintf("running it (default %d)", defaults.CrashLimit))
	f.StringArrayVar(&o.join, "join", nil,
		"join a cluster for this run only, using the join `STRING`; other users can see it in the process list, so "+
			"prefer --join-file or $FILCH_JOIN; may be repeated")
	f.StringVar(&o.joinFile, "join-file", "",
		"if this machine has no node, join a cluster for this run only, using the join strings in `FILE`, one per "+
			"line")
	o.node.Register(c)
}

func (o *clusterOptions) registerMaxLevel(f *pflag.FlagSet) {
	f.StringVar(&o.maxLevel, "max-level", levelRemote,
		"limit how far from this machine commands may run; `LEVEL` is host (only this machine's own node), rack "+
			"(the same rack), zone (the same zone) or remote (any node)")
}

// check returns an error for invalid or contradictory cluster flags. isSet reports whether a flag was set.
func (o *clusterOptions) check(isSet func(string) bool) error {
	switch {
	case o.demands.MaxRunning < 0 || o.demands.MaxRunning == 0 && isSet("max-running"):
		return fmt.Errorf("--max-running: %d: the number of tasks that may run at a time must be at least 1", o.demands.MaxRunning)
	case o.crashLimit < 0 || o.crashLimit > math.MaxUint8 || o.crashLimit == 0 && isSet("crash-limit"):
		return fmt.Errorf("--crash-limit: %d is not between 1 and %d", o.crashLimit, math.MaxUint8)
	case !slices.Contains([]string{"", levelHost, levelRack, levelZone, levelRemote}, o.maxLevel):
		return fmt.Errorf("--max-level: %q is not a level: give host, rack, zone or remote", o.maxLevel)
	case o.files.carriesFiles() && o.anywhere:
		return errors.New("--carry and --anywhere cannot be used together: --carry sends this directory's files to other nodes, and --anywhere sends none")
	case o.hasJoinFlag() && (isSet("socket") || isSet("data-dir")):
		return errors.New("--join cannot be used with --socket or --data-dir: those flags select a running node, and --join starts a temporary one")
	case o.demands.Local && (o.selectsNodes(isSet) || o.hasJoinFlag() || o.anywhere || o.files.carriesFiles() || isSet("socket") ||
		isSet("data-dir")):
		return errors.New("--local keeps commands on this machine, so it cannot be used with flags that select a node or send commands to other nodes")
	}
	for _, kv := range o.env {
		if name, _, _ := strings.Cut(kv, "="); name == "" || strings.IndexByte(kv, 0) >= 0 {
			return fmt.Errorf("--env: %q is neither NAME nor NAME=VALUE", kv)
		}
	}
	return nil
}

// exportEnv sets the variables of --env in this process, if commands inherit its environment.
func (o *clusterOptions) exportEnv() error {
	for _, kv := range o.env {
		if name, value, ok := strings.Cut(kv, "="); ok && !o.anywhere && !o.files.carriesFiles() {
			if err := os.Setenv(name, value); err != nil {
				return fmt.Errorf("--env: %w", err)
			}
		}
	}
	return nil
}

// selectsNodes reports whether any flag selects nodes, so that the run cannot work without a node.
func (o *clusterOptions) selectsNodes(isSet func(string) bool) bool {
	return len(o.demands.Require)+len(o.demands.On)+len(o.demands.Avoid) > 0 || isSet("max-level") && o.maxLevel != levelHost
}

// resolveTerms returns the terms that the flags ask for. It resolves node names among members, and --max-level relative
// to the labels of node.
func (o *clusterOptions) resolveTerms(node control.Node, members []control.Member) (t core.Terms, err error) {
	d, _, err := o.parseDemands()
	if err != nil {
		return t, err
	}
	switch o.maxLevel {
	// Other nodes on this machine share the same cores, so "host" can mean local. Such a run needs no node, and
	// continues if its node stops.
	case levelHost:
		d.Local = true
	case levelRack, levelZone:
		value, ok := node.Labels[o.maxLevel]
		if !ok {
			return t, fmt.Errorf("--max-level %s: this machine's node has no label %q: restart it with filch up "+
				"--label %[1]s=…", o.maxLevel, o.maxLevel)
		}
		d.Require = append(slices.Clone(d.Require), o.maxLevel+"="+value)
		// Rack names are unique only within a zone.
		if zone, ok := node.Labels[levelZone]; ok && o.maxLevel == levelRack {
			d.Require = append(d.Require, levelZone+"="+zone)
		}
	}
	if t, err = fit.TermsAmong(&d, members); err != nil {
		return t, fmt.Errorf("--%w", err)
	}
	// Earlier releases cannot avoid a label, so also list the nodes that have an avoided label.
	for _, m := range members {
		has := func(l core.PeerID) bool {
			return slices.Contains(fit.Labels(m.Labels, m.OS, m.Arch, m.CPUFeatures), string(l))
		}
		if len(t.Where.Avoid) < fit.MaxNamed && slices.ContainsFunc(t.Where.Avoid, has) {
			t.Where.Avoid = append(t.Where.Avoid, core.PeerID(m.ID))
		}
	}
	return t, nil
}

// localOnlyFlag returns the first flag or replacement string of the command line that works only for commands on this
// machine, or "" if there is none.
//
// wantsPeers reports that other flags select nodes. Only then, or with --carry, do commands with live output leave this
// machine, because the output of a local command is never repeated after a restart.
func (p *runPlan) localOnlyFlag(t *parallel.Template, wantsPeers bool) string {
	o := p.options
	flag, pipes := o.pipe.activeFlag()
	switch {
	case pipes:
		return flag
	case o.terminal.tty || o.terminal.openTTY:
		return "--tty"
	case o.terminal.interactive:
		return "--interactive"
	case len(o.print.templates) > 0:
		return "--template"
	case p.delay > 0:
		return "--delay"
	case p.termSequence != nil:
		return "--term-seq"
	case t.UsesSlot():
		return "{%}"
	case o.slotVariable != "":
		return "--process-slot-var"
	case o.job.workdir != "" && p.dir == "":
		return "--workdir with replacement strings"
	case o.throttle.FirstFlag() != "":
		return o.throttle.FirstFlag()
	case o.job.retries == 0:
		return "--retries 0"
	case o.job.retries > math.MaxUint8:
		return fmt.Sprintf("--retries above %d", math.MaxUint8)
	case !o.print.lineBuffer && !o.print.ungroup || wantsPeers || o.job.files.carriesFiles() || o.job.files.carriesByDefault():
		return ""
	case o.print.lineBuffer:
		return "--line-buffer"
	}
	return "--ungroup"
}

// localOnlyRemedies has the advice that follows the notice about a result of localOnlyFlag.
var localOnlyRemedies = map[string]string{
	"--line-buffer": ": add --carry or --anywhere to use other nodes",
	"--ungroup":     ": add --carry or --anywhere to use other nodes",
}
