// Command decide is a gateway that has its own HTTP service, and asks filch only where each frame should go. It needs
// about 100 ms to process a frame itself, and the server needs 10 ms plus the time on the link. No function is registered.
//
//	go run ./examples/decide
//
// After a while the link slows down, and later it recovers. The gateway is not told about either event. It compares its
// mean latency with that of an oracle, which knows the faster place for every frame.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/filchsched/filch/examples/cluster"
	"github.com/filchsched/filch/node"
)

// A gateway processes frames itself, or posts them to a server.
type gateway struct {
	node   *node.Node
	client *http.Client
	urls   map[string]string // the address of the service on each server, by node ID
}

// process handles a frame in the place that filch recommends, and reports how long that took.
func (g *gateway) process(ctx context.Context, frame []byte) (isLocal bool, err error) {
	d, err := g.node.Decide(ctx, node.Spec{Function: "detect", InBytes: int64(len(frame))})
	if err != nil {
		return false, err
	}
	began := time.Now()
	if d.Local {
		detect(frame, gatewayTime)
	} else {
		err = g.post(ctx, g.urls[d.Target], frame)
	}
	g.node.Report(d, time.Since(began), err)
	return d.Local, err
}

func (g *gateway) post(ctx context.Context, url string, frame []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(frame))
	if err != nil {
		return err
	}
	response, err := g.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return nil
}

// serveFrame is the server's HTTP handler. It knows nothing about filch.
func serveFrame(w http.ResponseWriter, r *http.Request) {
	frame := make([]byte, frameBytes)
	if _, err := io.ReadFull(r.Body, frame); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	detect(frame, serverTime)
}

func main() { cluster.Main("decide", run) }

func run(ctx context.Context, args []string, out, log io.Writer) error {
	set := flag.NewFlagSet("decide", flag.ContinueOnError)
	set.SetOutput(log)
	seconds := set.Int("seconds", defaultSeconds, "`SECONDS` that each of the three phases lasts")
	if err := set.Parse(args); err != nil {
		return err
	}
	switch {
	case set.NArg() > 0:
		return fmt.Errorf("%q is not a flag", set.Arg(0))
	case *seconds < 1:
		return errors.New("-seconds must be at least 1")
	}
	nodes, err := cluster.Start(ctx, cluster.Flags{Nodes: 2, Workers: 1}, log)
	if err != nil {
		return err
	}
	defer nodes.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{Handler: http.HandlerFunc(serveFrame), ReadHeaderTimeout: requestTimeout}
	defer server.Close()
	go func() { _ = server.Serve(listener) }() // if it fails, the gateway's requests report that

	wire := &link{transport: new(http.Transport)}
	g := &gateway{
		node:   nodes.First(),
		client: &http.Client{Transport: wire, Timeout: requestTimeout},
		urls:   map[string]string{nodes.Nodes[1].ID(): "http://" + listener.Addr().String()},
	}
	_, err = g.play(ctx, *seconds, wire.setRoundTrip, out)
	return err
}
