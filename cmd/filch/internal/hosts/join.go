package hosts

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/zeroconf/v2"

	"github.com/filchsched/filch/cmd/filch/admission"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
)

// AskToJoin asks a member that runs "filch admit" for a join string. The users on both machines have to confirm.
func AskToJoin(ctx context.Context, member, name string, in io.Reader, out io.Writer) (joinString string, err error) {
	c, err := dialAdmitServer(ctx, member, out)
	if err != nil {
		return "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	_ = c.SetDeadline(time.Now().Add(joinRequestTimeout))
	var seed [admission.SeedSize]byte
	rand.Read(seed[:])
	a, first := admission.NewAsker(seed, admission.Party{Name: name, Release: ownRelease().String(), Cores: cli.UsableCPUs()})
	l := newLineConn(c)
	if err := l.send(first); err != nil {
		return "", err
	}
	for a.Words() == "" {
		if err := l.receiveAndReply(a.Step); err != nil {
			return "", fmt.Errorf("ask: %w", err)
		}
	}
	other := render.Clip(render.Sanitize(a.Other().Name))
	fmt.Fprintf(out, "asking to join the cluster of %s; type these three words into \"filch admit\" on that machine\nthe words are: %s\n", other, a.Words())
	if err := l.receiveAndReply(a.Step); err != nil {
		return "", fmt.Errorf("ask: %s has not accepted the words: %w", other, err)
	}
	fmt.Fprintf(out, "%s has accepted the words. Check that \"filch admit\" on that machine says so too. Join its cluster? [y/N] ", other)
	answer, _ := bufio.NewReader(in).ReadString('\n') // end of input counts as "no"
	if !strings.HasPrefix(strings.ToLower(strings.TrimSpace(answer)), "y") {
		return "", errors.New("ask: you did not confirm, so this machine has not joined")
	}
	confirmed, err := a.Confirm()
	if err == nil {
		err = l.send(confirmed)
	}
	if err != nil {
		return "", err
	}
	last, err := l.receive()
	if err != nil {
		return "", fmt.Errorf("ask: %w", err)
	}
	return a.Invitation(last)
}

// dialAdmitServer connects to "filch admit" at member, which is HOST or HOST:PORT. If member is cli.DiscoverMember, it
// searches the local network.
func dialAdmitServer(ctx context.Context, member string, out io.Writer) (net.Conn, error) {
	at := []string{member}
	if member == cli.DiscoverMember {
		var err error
		if at, err = discoverAdmitServer(ctx, out); err != nil {
			return nil, err
		}
	} else if _, _, err := net.SplitHostPort(member); err != nil {
		at[0] = net.JoinHostPort(strings.Trim(member, "[]"), strconv.Itoa(admitPort))
	}
	d := net.Dialer{Timeout: 5 * time.Second}
	var failed error
	for _, addr := range at {
		c, err := d.DialContext(ctx, "tcp", addr)
		if err == nil {
			return c, nil
		}
		failed = cmp.Or(failed, err)
	}
	return nil, fmt.Errorf("ask: %w: run \"filch admit\" on that machine, and open the port in its firewall", failed)
}

// discoverAdmitServer returns the addresses of the machine on the local network that runs "filch admit". It fails
// unless there is exactly one.
func discoverAdmitServer(ctx context.Context, out io.Writer) ([]string, error) {
	fmt.Fprintln(out, `looking for a cluster on the local network: run "filch admit" on one of its machines`)
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	found, err := DiscoverAdmitServers(ctx, time.Second)
	if err != nil {
		return nil, fmt.Errorf("ask: %w: give the address of the machine that runs \"filch admit\", as in --ask 192.168.1.7", err)
	}
	var names []string
	for name, at := range found {
		if len(found) == 1 {
			return at, nil
		}
		names = append(names, render.Sanitize(name)+" at "+at[0])
	}
	slices.Sort(names)
	return nil, fmt.Errorf("ask: several machines are running \"filch admit\"; choose one with --ask ADDRESS: %s", strings.Join(names, ", "))
}

// DiscoverAdmitServers searches the local network for members that run "filch admit", and returns their addresses by name.
// After the first answer it waits for gracePeriod to collect more. It returns an error if ctx is done before then.
func DiscoverAdmitServers(ctx context.Context, gracePeriod time.Duration) (map[string][]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	entries := make(chan *zeroconf.ServiceEntry)
	browsed := make(chan error, 1)
	go func() {
		browsed <- zeroconf.Browse(ctx, admitMDNSService, "local.", entries)
		close(browsed)
	}()
	defer func() {
		cancel()
		// Drain entries until Browse returns, because Browse blocks while it sends an entry.
		for open := true; open; {
			select {
			case _, more := <-entries:
				if !more {
					entries = nil
				}
			case _, open = <-browsed:
			}
		}
	}()
	found := make(map[string][]string)
	var others <-chan time.Time
	for {
		select {
		case err := <-browsed:
			if ctx.Err() != nil || err == nil {
				err = errors.New("no machine that runs \"filch admit\" was found")
			}
			return nil, err
		case e, ok := <-entries:
			if !ok {
				entries = nil
				continue
			}
			name := strings.ReplaceAll(e.Instance, `\`, "")
			for _, ip := range slices.Concat(e.AddrIPv4, e.AddrIPv6) {
				found[name] = append(found[name], net.JoinHostPort(ip.String(), strconv.Itoa(e.Port)))
			}
			if others == nil && len(found[name]) > 0 {
				others = time.After(gracePeriod)
			}
		case <-others:
			return found, nil
		}
	}
}
