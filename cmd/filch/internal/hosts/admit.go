package hosts

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/zeroconf/v2"
	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/admission"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// admitPort is where "filch admit" hears requests unless it is told otherwise.
const admitPort = node.DefaultPort + 1

// admitService is the name under which it is found on the local network.
const admitService = "_filch-admit._tcp"

const (
	maxRequests = 8               // that wait at the same time; a member closes further ones
	requestFor  = 2 * time.Minute // after which one is forgotten
	maxWrong    = 3               // lines that are no request's words; each gives an attacker a guess
	maxGuesses  = 20              // requests that get words; an attacker between two machines could ask until both have the same
)

// NewAdmitCmd returns the command "filch admit".
func NewAdmitCmd() *cobra.Command {
	var (
		local  cli.LocalNode
		listen string
		quiet  bool
	)
	c := &cobra.Command{
		Use:   "admit",
		Short: "Let a new machine join the cluster without ssh",
		Long: `Let a new machine join the cluster without ssh or a join string. Run "filch admit" on a machine
that is already in the cluster, and then run "filch up --ask" on the new machine.

The new machine prints three words, which you type into "filch admit". The words prove that no third machine is
intercepting the connection, so take them only from the new machine's screen or from the person in front of it.

filch accepts requests only while this command is running. A request expires after two minutes.`,
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			ctx, stop := cli.UntilSignal(cli.ContextOf(c))
			defer stop()
			return admit(ctx, client, listen, !quiet, c.InOrStdin(), c.OutOrStdout())
		},
	}
	local.Register(c)
	c.Flags().StringVar(&listen, "listen", "",
		"accept requests on `HOST:PORT` (default: port "+strconv.Itoa(admitPort)+" on this machine's private addresses)")
	c.Flags().BoolVar(&quiet, "no-mdns", false,
		"do not announce this machine on the local network; the new machine must then run \"filch up --ask\" with "+
			"this machine's address")
	return c
}

// A desk is where requests wait for their words. Its methods are safe for concurrent use.
type desk struct {
	out  io.Writer
	me   admission.Party
	join string

	mu      sync.Mutex
	waiting []*request
	busy    int // connections
	guesses int // requests that got words
	ended   chan string
	crowded chan struct{} // closed when there were too many
}

// A request is a machine that has words.
type request struct {
	*admission.Member
	lines *lines
	from  string
}

// admit hears requests until one machine has joined.
func admit(ctx context.Context, client *control.Client, listen string, mdns bool, in io.Reader, out io.Writer) error {
	about, err := client.Node(ctx)
	if err != nil {
		return err
	}
	join, err := client.JoinString(ctx)
	if err != nil {
		return err
	}
	me := admission.Party{Name: about.Name, Cluster: join.Cluster, Release: ownRelease().String()}
	d := &desk{out: out, join: join.JoinString, me: me, ended: make(chan string, maxRequests), crowded: make(chan struct{})}
	at := []string{listen}
	if listen == "" {
		if at, err = node.PrivateListen(admitPort); err != nil {
			return err
		}
	}
	var hearing sync.WaitGroup
	defer hearing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first net.Addr
	for _, addr := range at {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
		if err != nil {
			return fmt.Errorf("%w: choose another port with --listen", err)
		}
		context.AfterFunc(ctx, func() { l.Close() })
		hearing.Go(func() { d.hear(ctx, l, &hearing) })
		if first == nil {
			first = l.Addr()
		}
	}
	if mdns {
		s, err := zeroconf.Register(about.Name, admitService, "local.", first.(*net.TCPAddr).Port, nil, nil)
		if err == nil {
			defer s.Shutdown()
		}
	}
	fmt.Fprintf(out, "waiting for a request to join: on the new machine, run \"filch up --ask\" (or \"filch up --ask %s\" if it does not find this machine)\n", first)
	typed := make(chan string)
	go readLines(ctx, in, typed)
	return d.serve(ctx, typed)
}

// readLines passes on what the user types; the channel is closed at the end. A read cannot be interrupted, so it may stay until the process ends.
func readLines(ctx context.Context, in io.Reader, typed chan<- string) {
	defer close(typed)
	for s := bufio.NewScanner(in); s.Scan(); {
		select {
		case typed <- s.Text():
		case <-ctx.Done():
			return
		}
	}
}

// serve takes the words that the user types.
func (d *desk) serve(ctx context.Context, typed <-chan string) error {
	for wrong := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case name := <-d.ended:
			fmt.Fprintf(d.out, "%s has joined\n", render.Sanitize(name))
			return nil
		case <-d.crowded:
			return fmt.Errorf("admit: received more than %d requests to join: another machine may be trying to impersonate yours; stop the machine that sends the extra requests, or use another network", maxGuesses)
		case line, ok := <-typed:
			if !ok {
				return errors.New("admit: the input ended before you typed the three words that the new machine shows")
			}
			if strings.TrimSpace(line) == "" || d.accept(line) { // an empty line is no guess
				continue
			}
			if wrong++; wrong == maxWrong {
				return errors.New("admit: giving up, because the words that you typed repeatedly match no request to join: someone may be intercepting the connection")
			}
			fmt.Fprintln(d.out, "these words match no request to join: type the three words exactly as the new machine shows them")
		}
	}
}

// accept finds the request that has the words.
func (d *desk) accept(line string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.waiting {
		if says := r.Accept(line); says != nil {
			fmt.Fprintf(d.out, "the words match those of %s; now confirm on that machine that it should join\n", render.Sanitize(r.Other().Name))
			_ = r.lines.send(says) // a connection that has ended is noticed where it is read
			return true
		}
	}
	return false
}

// hear takes connections until the listener is closed.
func (d *desk) hear(ctx context.Context, l net.Listener, hearing *sync.WaitGroup) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		d.mu.Lock()
		full := d.busy == maxRequests
		if !full {
			d.busy++
		}
		d.mu.Unlock()
		if full {
			c.Close()
			continue
		}
		hearing.Go(func() {
			defer c.Close()
			defer context.AfterFunc(ctx, func() { c.Close() })()
			d.handle(c)
			d.mu.Lock()
			d.busy--
			d.mu.Unlock()
		})
	}
}

// handle leads one request from its first message to the join string.
func (d *desk) handle(c net.Conn) {
	_ = c.SetDeadline(time.Now().Add(requestFor))
	var seed [admission.SeedSize]byte
	rand.Read(seed[:])
	r := &request{admission.NewMember(seed, d.me), newLines(c), c.RemoteAddr().String()}
	if r.lines.answer(r.Step) != nil || !d.mayGuess() || r.lines.answer(r.Step) != nil {
		return
	}
	d.enter(r)
	defer d.forget(r)
	confirmed, err := r.lines.receive()
	if err != nil {
		fmt.Fprintf(d.out, "%s has withdrawn its request to join\n", render.Sanitize(r.Other().Name))
		return
	}
	d.mu.Lock()
	last, err := r.Invite(confirmed, d.join)
	d.mu.Unlock()
	if err == nil && r.lines.send(last) == nil {
		d.ended <- r.Other().Name
	}
}

// mayGuess counts a request that is about to get words.
func (d *desk) mayGuess() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.guesses++
	if d.guesses == maxGuesses+1 {
		close(d.crowded)
	}
	return d.guesses <= maxGuesses
}

// enter shows a request to the user.
func (d *desk) enter(r *request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting = append(d.waiting, r)
	host, _, _ := net.SplitHostPort(r.from)
	fmt.Fprintf(d.out, "%s (%s, %s) asks to join. It will be able to run commands on every node that has --accept exec.\nType the three words that it shows: ", render.Clip(render.Sanitize(r.Other().Name)), host, someCores(r.Other().Cores))
}

func (d *desk) forget(r *request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, other := range d.waiting {
		if other == r {
			d.waiting = append(d.waiting[:i:i], d.waiting[i+1:]...)
			return
		}
	}
}

// lines is a connection with a message on each line.
type lines struct {
	c net.Conn
	r *bufio.Reader
}

func newLines(c net.Conn) *lines { return &lines{c, bufio.NewReaderSize(c, admission.MaxMessage+1)} }

func (l *lines) send(message []byte) error {
	_, err := l.c.Write(append(message, '\n'))
	return err
}

// receive returns the next message, which is good until the next call.
func (l *lines) receive() ([]byte, error) {
	b, err := l.r.ReadSlice('\n')
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		return nil, errors.New("the other machine sent a message that is too long")
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, errors.New("timed out waiting for the other machine")
	case err != nil:
		return nil, errors.New("the other machine closed the connection")
	}
	return b[:len(b)-1], nil
}

// answer has a side take in a message, and sends what it answers.
func (l *lines) answer(step func([]byte) ([]byte, error)) error {
	message, err := l.receive()
	if err != nil {
		return err
	}
	says, err := step(message)
	if err != nil || says == nil {
		return err
	}
	return l.send(says)
}
