package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/page"
	"github.com/filchsched/filch/internal/control"
)

// newWebCmd returns the command "filch web".
func newWebCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		listen string
	)
	c := &cobra.Command{
		Use:   "web",
		Short: "Watch and control the cluster in a web browser",
		Long: `Serve a dashboard for the cluster and print its URL. The dashboard shows recent failures, jobs,
nodes, running tasks and their output. It also lets you cancel, retry and update jobs, and cordon and drain nodes.
Press Ctrl-C to stop serving it.

The URL contains a token that gives a browser your rights on the node, so do not share it. By default, only this
machine can open the dashboard. If you use --listen to let other machines connect, the dashboard becomes
read-only. It uses plain HTTP, so put a TLS proxy in front of it.`,
		Example: `  filch web

  # View the dashboard of the machine web1 in your own browser:
  ssh -L 7415:127.0.0.1:7415 web1 filch web --listen 127.0.0.1:7415`,
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cli.ContextOf(c), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			client, err := local.Find(ctx)
			if err != nil {
				return err
			}
			l, err := net.Listen("tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen %s: %w", listen, err)
			}
			defer l.Close()
			token := rand.Text()
			if _, err := fmt.Fprintln(c.OutOrStdout(), dashboardURL(l.Addr(), token)); err != nil {
				return err
			}
			return serveDashboard(ctx, l, token, isLoopback(l.Addr()), client.Way())
		},
	}
	local.Register(c)
	c.Flags().StringVar(&listen, "listen", "127.0.0.1:0",
		"serve the dashboard on `HOST:PORT`; port 0 picks a free port")
	return c
}

// dashboardURL returns the URL of the dashboard. The token is in the fragment, which browsers do not send to servers.
func dashboardURL(at net.Addr, token string) string {
	host := at.String()
	if a, err := netip.ParseAddrPort(host); err == nil && a.Addr().IsUnspecified() {
		if name, err := os.Hostname(); err == nil {
			host = net.JoinHostPort(name, fmt.Sprint(a.Port()))
		}
	}
	return "http://" + host + "/#token=" + token
}

// isLoopback reports whether at is a loopback address, which other machines cannot reach.
func isLoopback(at net.Addr) bool {
	own, err := netip.ParseAddrPort(at.String())
	return err == nil && own.Addr().Unmap().IsLoopback()
}

// serveDashboard serves the dashboard until ctx is done. The dashboard is read-only unless allowControl is true.
func serveDashboard(ctx context.Context, l net.Listener, token string, allowControl bool, node http.RoundTripper) error {
	var names []string
	if name, err := os.Hostname(); err == nil && !allowControl {
		names = []string{name}
	}
	const readTimeout = 10 * time.Second
	s := &http.Server{
		Handler: page.New(control.NewBrowser(token, allowControl, names...), node), ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		s.Close()
	})
	err := s.Serve(l)
	if !stop() {
		<-stopped
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}
