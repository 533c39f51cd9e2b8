package pair

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// A Process is a child with a node of one worker.
type Process struct {
	Name string
	Host string // address that it listens at
	Join string // its join string

	cmd *exec.Cmd
	in  io.WriteCloser
	out *json.Decoder
}

// Start starts a node by a command line that begins with wrap. It joins the cluster of join, or starts one. The caller ends it; so
// does the end of ctx.
func Start(ctx context.Context, wrap []string, name, join, listen string) (*Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	args := append(slices.Clone(wrap), self, childVerb, name, join, listen)
	p := &Process{Name: name, Host: listen, cmd: exec.CommandContext(ctx, args[0], args[1:]...)}
	p.cmd.Stderr = os.Stderr
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", name, err)
	}
	p.out = json.NewDecoder(bufio.NewReader(out))
	var r Reply
	if err := p.out.Decode(&r); err != nil {
		p.End()
		return nil, fmt.Errorf("node %s did not start: %w", name, err)
	}
	p.Join = r.Text
	return p, nil
}

// Ask returns the reply to a request.
func (p *Process) Ask(q Request) (r Reply, err error) {
	if err = json.NewEncoder(p.in).Encode(q); err == nil {
		err = p.out.Decode(&r)
	}
	if err == nil && r.Error != "" {
		err = fmt.Errorf("%s: %s", q.Do, r.Error)
	}
	if err != nil {
		err = fmt.Errorf("node %s: %w", p.Name, err)
	}
	return r, err
}

// Meet waits until both nodes list each other.
func Meet(a, b *Process) error {
	for _, p := range []*Process{a, b} {
		for late := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
			r, err := p.Ask(Request{Do: "members"})
			if err != nil {
				return err
			}
			if len(strings.Fields(r.Text)) == 2 {
				break
			}
			if time.Now().After(late) {
				return fmt.Errorf("nodes %s and %s do not meet", a.Name, b.Name)
			}
		}
	}
	return nil
}

// End closes a node's input, which ends the node; one that hangs ends with the context of Start.
func (p *Process) End() {
	p.in.Close()
	p.cmd.Wait()
}
