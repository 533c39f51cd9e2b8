package hosts

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/background"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
)

// This file is the last step of "filch upgrade", which gives this machine's own node the new release.

// upgradeOwnNode restarts this machine's node if it runs another release and "filch add" has started it. Otherwise it prints
// that step. remainingStep is the result of stepBeforeOwnNode.
func (u *upgradeOptions) upgradeOwnNode(ctx context.Context, r *progressReport, remainingStep string) {
	local := new(cli.LocalNode)
	client, err := local.FindRunning(ctx)
	if err != nil {
		return // its next start uses this binary
	}
	node, err := client.Node(ctx)
	if err != nil {
		r.printNotice("this machine's node", "does not report its release, so it may still need a restart: "+err.Error())
		return
	}
	if runsThisBinary(node) {
		return
	}
	outdated := "is still running another build of filch"
	if !strings.HasPrefix(ownRelease().Version, node.Version) {
		outdated = fmt.Sprintf("is still running release %s", render.Sanitize(node.Version))
	}
	switch {
	case !background.CanRestart([]string{client.Socket()}):
		r.printNotice("this machine's node", outdated+`: restart its service, or run "filch leave" and then "filch up" with the same flags as before`)
	case remainingStep != "":
		r.printNotice("this machine's node", outdated+": "+remainingStep+", which restarts it after the other machines")
	default:
		u.announce()
		err := restartOwnNode(ctx, client, node, r)
		r.printResult(node.Name, err, "restarted with this release")
	}
}

// stepBeforeOwnNode returns what the user must do so that a restart does not cut this machine's node off from machines that keep
// its release, or "" if nothing remains. hasFailed reports that the upgrade has stopped at a machine, or has succeeded on none.
func stepBeforeOwnNode(hasFailed, hasLeftOutMachines bool) string {
	switch {
	case hasFailed && hasLeftOutMachines:
		return `solve the problem above, and then run "filch upgrade" without a host`
	case hasFailed:
		return `solve the problem above, and then repeat "filch upgrade"`
	case hasLeftOutMachines:
		return `run "filch upgrade" without a host`
	}
	return ""
}

// runsThisBinary reports whether a node of this machine has this program's release. Different builds may have the same
// version, so it also compares the binaries if the system shows them.
func runsThisBinary(node control.Node) bool {
	if !strings.HasPrefix(ownRelease().Version, node.Version) { // a node truncates a long version
		return false
	}
	running, err := hashBinary(fmt.Sprintf("/proc/%d/exe", node.PID))
	if err != nil {
		return true
	}
	own, err := hashBinary("/proc/self/exe")
	return err != nil || own.checksum == running.checksum
}

// restartOwnNode waits until the node is idle, and replaces it. The node takes work again afterwards, also after Ctrl-C, unless
// it was cordoned before.
func restartOwnNode(ctx context.Context, client *control.Client, node control.Node, r *progressReport) (err error) {
	draining, stop := cli.SignalContext(ctx)
	defer stop()
	ctx = context.WithoutCancel(ctx)
	before, err := client.Cordon(ctx, "", control.Cordoning{}, 0)
	if err != nil {
		return err
	}
	if !before.Cordoned {
		defer func() {
			if _, cordonErr := client.Cordon(ctx, "", control.Cordoning{On: new(false)}, 0); cordonErr != nil {
				err = errors.Join(err, fmt.Errorf(`the node stays cordoned (%w): run "filch uncordon"`, cordonErr))
			}
		}()
	}
	r.setStep(node.Name, "draining")
	for {
		status, err := client.Cordon(draining, "", control.Cordoning{On: new(true)}, drainReportSeconds*time.Second)
		if draining.Err() != nil {
			return errors.New(`was not restarted, because the upgrade was interrupted: repeat "filch upgrade"`)
		}
		if err != nil {
			return err
		}
		if status.Empty {
			break
		}
		r.setWaitingStep(node.Name, "is waiting for its running tasks")
	}
	r.setStep(node.Name, "restarting")
	return background.Replace(ctx, []string{client.Socket()}, node.PID)
}
