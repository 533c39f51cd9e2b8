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

// nodeLogFile is the file in the data directory that a node without a terminal logs to.
const nodeLogFile = "log"

// nodeStartTimeout is how long a node that was started here may take to answer.
const nodeStartTimeout = 30 * time.Second

// findOrStartNode returns a client of this machine's node. If there is none, it starts one that outlives this process and runs no commands of others.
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
	up := exec.Command(self, "up", "--data-dir", dir) // prints the join string, which no file is to have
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

// lastLogLine returns the last line of a log.
func lastLogLine(path string) string {
	var last lastLineWriter
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		_, _ = io.Copy(&last, f)
	}
	return render.Sanitize(last.String())
}
