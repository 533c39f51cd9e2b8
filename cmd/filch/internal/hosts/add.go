package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/machines"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
)

// NewAddCmd returns the command "filch add".
func NewAddCmd() *cobra.Command {
	var (
		local cli.LocalNode
		print bool
	)
	c := &cobra.Command{
		Use:   "add [flags] host…",
		Short: "Add machines to the cluster over ssh",
		Long: `Install and start a node on each HOST over ssh, and add it to this machine's cluster. filch uses
your own ssh, so your host aliases and keys work as usual. Every member of the cluster can then run commands on
these machines.

If you are root on a machine or have passwordless sudo, the node is installed as the systemd service "filch",
which runs as a user of that name. Otherwise it runs as your user. The node starts again after a reboot,
unless the machine has no systemd or your user may not run "loginctl enable-linger".

If this machine has no node yet, filch starts one that does not accept commands from other nodes.

You can safely repeat "filch add"; it repairs a broken installation. Use "filch upgrade" to install a new release
on the machines, and "filch remove" to uninstall a node.

With --print, filch prints an installation script for tools such as Ansible or cloud-init. The script contains no
secrets.`,
		Example: "  filch add pi@kitchen pc2 lab3\n  filch add --print > add.sh",
		Args: func(c *cobra.Command, args []string) error {
			if print {
				return cli.NoArguments(c, args)
			}
			return cli.Arguments(1, 1<<10, "the machines' ssh destinations")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if print {
				_, err := io.WriteString(c.OutOrStdout(), machines.Script())
				return err
			}
			targets, err := destinations(args)
			if err != nil {
				return err
			}
			return addHosts(cli.ContextOf(c), &local, targets, c.OutOrStdout(), c.ErrOrStderr())
		},
	}
	local.Register(c)
	c.Flags().BoolVar(&print, "print", false,
		"print an installation script to run on the other machine, instead of connecting to it")
	return c
}

// A hostAdder adds machines to the cluster of the local node.
type hostAdder struct {
	localNode  *control.Client
	joinString string
	clusterID  string

	mu            sync.Mutex
	reservedNames []string // node names that this command has already assigned; guarded by mu
}

// reserveName picks a unique name for the node on h. It returns "" if the default, the machine's host name, is free.
func (a *hostAdder) reserveName(h *sshHost, members []control.Member) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	taken := slices.Clone(a.reservedNames)
	for _, m := range members {
		if m.State != control.StateLeft {
			taken = append(taken, m.Name)
		}
	}
	name := h.facts.Name(taken)
	a.reservedNames = append(a.reservedNames, name)
	if name == h.facts["host"] {
		return ""
	}
	return name
}

// addHosts implements "filch add". It logs in to the machines one at a time, because ssh may prompt the user, and then
// installs filch on all of them concurrently.
func addHosts(ctx context.Context, local *cli.LocalNode, targets []string, out, errs io.Writer) error {
	node, err := findOrStartNode(ctx, local, errs)
	if err != nil {
		return err
	}
	join, err := node.JoinString(ctx)
	if err != nil {
		return err
	}
	a := &hostAdder{localNode: node, joinString: join.JoinString, clusterID: join.Cluster}
	slices.Sort(targets)
	targets = slices.Compact(targets)
	r := newProgressReport(out, errs, targets)
	var working sync.WaitGroup
	for _, h := range logInAll(ctx, targets, r) {
		working.Go(func() {
			defer h.close()
			text, err := a.add(ctx, h, r)
			// Remember an installed node even if it failed to join, for example because of a closed port.
			if n, ok := h.facts.Node(); ok && h.facts["added"] != "" && !errors.As(err, new(machines.Refusal)) {
				err = cmp.Or(err, rememberHost(h.target, n.ID))
			}
			r.printResult(h.name, text, err)
		})
	}
	working.Wait()
	return r.close()
}

// logInAll logs in to each target and returns the successful logins. It reports failures to r, and skips a target that
// is another name for an earlier machine.
func logInAll(ctx context.Context, targets []string, r *progressReport) (all []*sshHost) {
	for _, target := range targets {
		h, err := logIn(ctx, target)
		if err != nil {
			r.printResult(h.name, "", err)
			continue
		}
		same := func(other *sshHost) bool { return h.facts["place"] != "" && other.facts["place"] == h.facts["place"] }
		if i := slices.IndexFunc(all, same); i >= 0 {
			h.close()
			r.printResult(h.name, "is the same machine as "+render.Sanitize(all[i].target), nil)
			continue
		}
		all = append(all, h)
	}
	return all
}

// add installs and starts a node on h as far as necessary, and waits for it to join. It returns the result to print.
func (a *hostAdder) add(ctx context.Context, h *sshHost, r *progressReport) (string, error) {
	members, err := a.localNode.Members(ctx)
	if err != nil {
		return "", err
	}
	plan, err := a.planAddition(ctx, h, members)
	if err != nil {
		return "", err
	}
	if plan.Copy {
		if err := sendBinary(h, r); err != nil {
			return "", err
		}
	}
	how, joined := "", "is already a member"
	if !plan.Member {
		r.setStep(h.name, "starting")
		name := ""
		if h.facts["added"] == "" {
			name = a.reserveName(h, members)
		}
		answer, err := h.sendCommand(strings.TrimSpace("start "+name), strings.NewReader(a.joinString+"\n"))
		if err != nil {
			return "", err
		}
		how, joined = answer["how"], "joined"
		h.facts["node"], h.facts["added"] = answer["node"], how
	}
	n, ok := h.facts.Node()
	if !ok {
		return "", errors.New("the node on that machine does not respond: run \"filch add\" again")
	}
	r.setStep(h.name, "joining")
	if !a.waitForMember(ctx, n, joinTimeout) {
		return "", cmp.Or(ctx.Err(), a.diagnoseUnreachable(ctx, n))
	}
	if n.Name != h.name {
		joined += " as " + render.Sanitize(n.Name) // the name that "filch nodes" shows and --on accepts
	}
	return joined + describeAddedNode(n, how) + a.describeFiles(ctx, n.ID), nil
}

// describeFiles returns the part of the result that says what carried commands get on a member, or "" if that is not
// known.
func (a *hostAdder) describeFiles(ctx context.Context, id string) string {
	members, _ := a.localNode.Members(ctx) // this waits for the record of a member that has just joined
	i := slices.IndexFunc(members, func(m control.Member) bool { return m.ID == id })
	switch {
	case i < 0 || members[i].Files == "":
		return ""
	case members[i].Files == control.FilesMachine:
		return "; with --carry it gets your whole machine"
	}
	return "; with --carry it gets only the directory: " + render.Sanitize(members[i].FilesReason)
}

// planAddition decides which steps are needed to add h. The machine may already run a node of this cluster that the
// local node has not seen yet, for example after this machine rebooted. Such a node is restarted only if "filch add"
// installed it and the two nodes cannot connect.
func (a *hostAdder) planAddition(ctx context.Context, h *sshHost, members []control.Member) (machines.Addition, error) {
	plan, err := h.facts.Addition(ownRelease(), func(id string) bool {
		return slices.ContainsFunc(members, func(m control.Member) bool { return m.ID == id && m.State == control.StateAlive })
	})
	if err != nil || !plan.Ask {
		return plan, err
	}
	if err := checkSameCluster(h, a.clusterID); err != nil {
		return plan, err
	}
	if n, _ := h.facts.Node(); h.facts["added"] != "" && !a.waitForMember(ctx, n, runningNodeJoinTimeout) {
		return plan, nil // restart the node, so that it learns the addresses in the join string
	}
	return h.facts.Addition(ownRelease(), func(string) bool { return true })
}

// checkSameCluster returns an error if the node on h does not belong to the cluster with the given ID.
func checkSameCluster(h *sshHost, clusterID string) error {
	answer, err := h.sendCommand("cluster")
	if err != nil {
		return err
	}
	inv, err := identity.ParseInvitation(answer["join"])
	if err != nil || inv.Secret.Cluster().ID() != clusterID {
		return machines.OtherCluster()
	}
	return nil
}

// describeAddedNode returns the details that follow "joined" in the result: the node's cores, its architecture if it
// differs from this machine's, and a warning if it will not start after a reboot.
func describeAddedNode(n machines.Node, how string) string {
	text := ", " + formatCores(n.Cores)
	if n.Arch != "" && n.Arch != runtime.GOARCH {
		text += ", " + render.Sanitize(n.Arch)
	}
	if how == "detached" {
		text += "; it has no systemd service, so run \"filch add\" again after it reboots"
	}
	return text
}

func formatCores(n int) string {
	if n == 1 {
		return "1 core"
	}
	return fmt.Sprintf("%d cores", n)
}

// sendBinary copies a filch binary for the architecture of h to that machine.
func sendBinary(h *sshHost, r *progressReport) error {
	arch, err := h.facts.Arch()
	if err != nil {
		return err
	}
	b, err := binaryFor(arch)
	if err != nil {
		return err
	}
	if err := h.facts.Room(b.size); err != nil {
		return err
	}
	f, err := os.Open(b.path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = h.sendCommand(fmt.Sprint("copy ", b.size), r.trackCopy(h.name, f, b.size))
	return err
}

// These timeouts limit how long the local node may take to see the node on another machine.
const (
	joinTimeout            = 20 * time.Second // for a node that has just started
	runningNodeJoinTimeout = 10 * time.Second // for a node that was already running, before it is restarted
)

// waitForMember reports whether the local node sees n as an alive member within the timeout.
func (a *hostAdder) waitForMember(ctx context.Context, n machines.Node, timeout time.Duration) bool {
	var meeting sync.WaitGroup
	defer meeting.Wait()
	within, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Also dial from this side, since a connection in either direction is enough. A local node of an earlier release
	// does not support this, so the error is ignored.
	meeting.Go(func() { _ = a.localNode.Meet(within, n.ID, n.Addrs) })
	for e, err := range a.localNode.Watch(within) {
		if err != nil {
			break
		}
		if e.Node != nil && e.Node.ID == n.ID && e.Node.State == control.StateAlive {
			return true
		}
	}
	return false
}

// diagnoseUnreachable returns an error that explains why a running node has not joined, and which port to open.
func (a *hostAdder) diagnoseUnreachable(ctx context.Context, n machines.Node) error {
	at := control.HostPorts(n.Addrs)
	if len(at) == 0 {
		return errors.New("that machine has only public addresses, and a node does not listen on those by default: add listen = [\"ADDRESS:" + cli.DefaultPort + "\"] to its filch.toml, then run \"filch add\" again")
	}
	dialer := net.Dialer{Timeout: 2 * time.Second}
	for _, addr := range at {
		if c, err := dialer.DialContext(ctx, "tcp", addr); err == nil {
			c.Close()
			here := "its node's port"
			if own, err := a.localNode.Node(ctx); err == nil && len(own.Listen) > 0 {
				here = strings.Join(own.Listen, " or ")
			}
			return fmt.Errorf("that machine cannot reach this machine at %s: open that port in this machine's firewall, for UDP and TCP", here)
		}
	}
	_, port, _ := net.SplitHostPort(at[0])
	return fmt.Errorf("that machine cannot be reached on port %s: open that port in its firewall, for UDP and TCP", cmp.Or(port, cli.DefaultPort))
}
