package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/filchsched/filch/node/control"
)

// askTimeout bounds one question to a node, which answers in milliseconds.
const askTimeout = 3 * time.Second

// askNode asks the node about itself. A missing node is no fault.
func askNode(ctx context.Context, p Patient) (*control.Node, []Finding) {
	if p.Client == nil {
		return nil, judgeAbsence(p.Absent)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	n, err := p.Client.Node(ctx)
	if err != nil {
		return nil, []Finding{{"node", Wrong, fmt.Sprintf("the node does not answer: %v", err), "read its log; end it with SIGTERM and start it again"}}
	}
	return &n, judgeNode(n)
}

// judgeAbsence names the nodes of this machine that the user cannot ask, or has not asked.
func judgeAbsence(why error) []Finding {
	var absent *control.NotRunningError
	if !errors.As(why, &absent) || len(absent.Others) == 0 {
		return []Finding{{"node", Skipped, "no node is running here", `start one with "filch up"; the rest shows what it would find`}}
	}
	const most = 5
	var all []Finding
	for _, o := range absent.Others[:min(most, len(absent.Others))] {
		all = append(all, Finding{"node", Skipped, o.Found(), o.Todo() + "; the rest shows what a node of yours would find"})
	}
	return all
}

// judgeNode checks what a node reports of itself.
func judgeNode(n control.Node) []Finding {
	found := fmt.Sprintf("%s (%s), up for %s", n.Name, n.ID, time.Since(n.Started).Round(time.Second))
	all := []Finding{{"node", OK, found, ""}}
	if n.RunsAs != "" {
		all = append(all, Finding{"user", OK, "commands of other members run as " + n.RunsAs, ""})
	}
	if !n.Joined {
		all = append(all, Finding{"join", Wrong, "the node has not reached any member of its cluster yet", "see the problems below; check that the addresses in the join string are right, and that UDP and TCP to their port are open"})
	}
	for _, p := range n.Problems {
		all = append(all, Finding{"problem", Warning, p, ""})
	}
	return all
}

// judgeJobs names what the jobs of a node wait for.
func judgeJobs(jobs []control.Job) (all []Finding) {
	const most = 5
	for _, j := range jobs {
		if j.Waits != "" && len(all) < most {
			name := j.ID[strings.LastIndexByte(j.ID, '/')+1:]
			all = append(all, Finding{"job " + name, OK, "waits: " + j.Waits, ""})
		}
	}
	return all
}

func askJobs(ctx context.Context, p Patient) []control.Job {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	jobs, _ := p.Client.Jobs(ctx) // a node that does not answer was reported before
	return jobs
}

func askMembers(ctx context.Context, p Patient) []control.Member {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	m, _ := p.Client.Members(ctx) // a node that does not answer was reported before
	return m
}

// judgePeers checks the other members.
func judgePeers(members []control.Member) []Finding {
	var gone []string
	there := 0
	for _, m := range members {
		switch {
		case m.Self:
		case m.State == control.StateAlive:
			there++
		case m.State == control.StateSuspect || m.State == control.StateFailed:
			gone = append(gone, m.Name+" ("+m.State+")")
		}
	}
	switch {
	case len(gone) > 0:
		return []Finding{{"members", Warning, fmt.Sprintf("%d answer; these do not: %s", there, named(gone)), "if they run, something between here and there drops packets"}}
	case there == 0:
		return []Finding{{"members", OK, "no other member is there", ""}}
	}
	return []Finding{{"members", OK, fmt.Sprintf("%d beside this node, all alive", there), ""}}
}

// checkHeld checks whether the node has the ports that it lists, by trying to
// take them. It does not connect: the node would log, and count, a stranger.
func checkHeld(listen []string) Finding {
	if len(listen) == 0 {
		return Finding{"port", OK, "the node does not listen, as configured", ""}
	}
	for _, l := range listen {
		if !held(l) {
			return Finding{"port", Wrong, fmt.Sprintf("the node lists %s among its ports, but that port is free", l), "the address may have gone from this machine: start the node anew"}
		}
	}
	return Finding{"port", OK, "held, on UDP and TCP: " + strings.Join(listen, " ") + " (only other machines can test whether they reach it)", ""}
}

// held reports whether a HOST:PORT is in use, on both UDP and TCP.
func held(hostPort string) bool {
	t, errTCP := net.Listen("tcp", hostPort)
	if errTCP == nil {
		t.Close()
	}
	u, errUDP := net.ListenPacket("udp", hostPort)
	if errUDP == nil {
		u.Close()
	}
	return errors.Is(errTCP, syscall.EADDRINUSE) && errors.Is(errUDP, syscall.EADDRINUSE)
}
