package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// nodeLogFile is the file in the data directory to which a node that findOrStartNode started writes its log.
const nodeLogFile = "log"

// nodeStartTimeout is how long findOrStartNode waits for a newly started node to answer.
const nodeStartTimeout = 30 * time.Second

// findOrStartNode returns a client for this machine's node. If no node is running, it starts one that outlives this
// process and does not accept commands from other nodes.
func findOrStartNode(ctx context.Context, l *cli.LocalNode, errs io.Writer) (*control.Client, error) {
	client, err := l.Find(ctx)
	absent := (*control.NotRunningError)(nil)
	if !errors.As(err, &absent) || len(absent.Others) > 0 || l.Socket != "" {
		return client, err
	}
	dir := l.DataDir
	if dir == "" {
		dir = os.Getenv("FILCH_DATA_DIR")
	}
	if dir == "" {
		if dir, err = control.DefaultDataDir(os.Getenv); err != nil {
			return nil, err
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(filepath.Join(dir, nodeLogFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	// Standard output is discarded, because it contains the join string, which must not end up in the log.
	up := exec.Command(self, "up", "--data-dir", dir)
	up.Stderr, up.SysProcAttr = log, detachedProcAttr()
	if err := up.Start(); err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- up.Wait() }()
	timeout := time.After(nodeStartTimeout)
	for {
		if client, err := l.Find(ctx); err == nil {
			if _, err := client.Node(ctx); err == nil {
				fmt.Fprintln(errs, "filch: started a node on this machine; it does not run commands for other nodes, and after a reboot you must start it again with \"filch up\"")
				return client, nil
			}
		}
		select {
		case <-ended:
			return nil, fmt.Errorf("this machine's node failed to start: %s", lastLogLine(log.Name()))
		case <-timeout:
			return nil, fmt.Errorf("this machine's node does not respond: see its log, %s", log.Name())
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(nodeStartTimeout / 300):
		}
	}
}

// lastLogLine returns the last non-blank line of the file at path, or "" if the file cannot be read.
func lastLogLine(path string) string {
	var last lastLineWriter
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		_, _ = io.Copy(&last, f)
	}
	return render.Sanitize(last.String())
}
