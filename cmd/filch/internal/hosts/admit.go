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
	"github.com/filchsched/filch/cmd/filch/internal/wiring"
	"github.com/filchsched/filch/internal/plural"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// admitPort is the default port on which "filch admit" listens for requests to join.
const admitPort = node.DefaultPort + 1

// admitMDNSService is the mDNS service name under which "filch admit" announces itself on the local network.
const admitMDNSService = "_filch-admit._tcp"

const (
	// maxPendingRequests limits concurrent connections. Further connections are closed immediately.
	maxPendingRequests = 8
	// joinRequestTimeout is the time after which a request to join expires.
	joinRequestTimeout = 2 * time.Minute
	// maxWrongWordAttempts limits how often the user may type words that match no request, because each entry gives an
	// attacker a guess.
	maxWrongWordAttempts = 3
	// maxTotalRequests limits how many requests get verification words. Otherwise a man in the middle could keep
	// sending requests until both machines show the same words.
	maxTotalRequests = 20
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

filch accepts requests only while this command is running. A request expires after ` + render.InWords(joinRequestTimeout) + `.`,
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			client, err := local.Find(cli.ContextOf(c))
			if err != nil {
				return err
			}
			ctx, stop := cli.SignalContext(cli.ContextOf(c))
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

// An admitServer accepts requests to join and keeps them pending until the user types their three verification words.
// Its methods are safe for concurrent use.
type admitServer struct {
	out        io.Writer
	self       admission.Party
	joinString string

	mu                 sync.Mutex
	pending            []*joinRequest
	openConns          int
	requestsGivenWords int // the number of requests that have reached the stage of verification words
	joinedNames        chan string
	tooManyRequests    chan struct{} // closed when requestsGivenWords exceeds maxTotalRequests
}

// A joinRequest is the server's side of the exchange with one machine that asks to join.
type joinRequest struct {
	*admission.Member
	conn       *lineConn
	remoteAddr string
}

// admit implements "filch admit". It accepts requests until one machine has joined or ctx is done.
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
	d := &admitServer{out: out, joinString: join.JoinString, self: me, joinedNames: make(chan string, maxPendingRequests), tooManyRequests: make(chan struct{})}
	at := []string{listen}
	if listen == "" {
		if at, err = wiring.PrivateListen(admitPort); err != nil {
			return err
		}
	}
	var handlers sync.WaitGroup
	defer handlers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first net.Addr
	for _, addr := range at {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
		if err != nil {
			return fmt.Errorf("%w: choose another port with --listen", err)
		}
		context.AfterFunc(ctx, func() { l.Close() })
		handlers.Go(func() { d.acceptLoop(ctx, l, &handlers) })
		if first == nil {
			first = l.Addr()
		}
	}
	if mdns {
		s, err := zeroconf.Register(about.Name, admitMDNSService, "local.", first.(*net.TCPAddr).Port, nil, nil)
		if err == nil {
			defer s.Shutdown()
		}
	}
	fmt.Fprintf(out, "waiting for a request to join: on the new machine, run \"filch up --ask\" (or \"filch up --ask %s\" if it does not find this machine)\n", first)
	typed := make(chan string)
	go readLines(ctx, in, typed)
	return d.promptLoop(ctx, typed)
}

// readLines sends the lines of in to typed, and closes the channel when it returns. A read cannot be interrupted, so
// readLines may block until the process exits.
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

// promptLoop checks the words that the user types against the pending requests. It returns when a machine has joined, a
// limit is exceeded, the input ends or ctx is done.
func (d *admitServer) promptLoop(ctx context.Context, typed <-chan string) error {
	for wrong := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case name := <-d.joinedNames:
			fmt.Fprintf(d.out, "%s has joined\n", render.Sanitize(name))
			return nil
		case <-d.tooManyRequests:
			return fmt.Errorf("admit: received more than %d requests to join: another machine may be trying to impersonate yours; stop the machine that sends the extra requests, or use another network", maxTotalRequests)
		case line, ok := <-typed:
			if !ok {
				return errors.New("admit: the input ended before you typed the three words that the new machine shows")
			}
			if strings.TrimSpace(line) == "" || d.acceptIfWordsMatch(line) { // an empty line does not count as a wrong entry
				continue
			}
			if wrong++; wrong == maxWrongWordAttempts {
				return errors.New("admit: giving up, because the words that you typed repeatedly match no request to join: someone may be intercepting the connection")
			}
			fmt.Fprintln(d.out, "these words match no request to join: type the three words exactly as the new machine shows them")
		}
	}
}

// acceptIfWordsMatch reports whether line contains the verification words of a pending request. If so, it tells that machine
// that the words were accepted.
func (d *admitServer) acceptIfWordsMatch(line string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.pending {
		if reply := r.Accept(line); reply != nil {
			fmt.Fprintf(d.out, "the words match those of %s; now confirm on that machine that it should join\n", render.Sanitize(r.Other().Name))
			_ = r.conn.send(reply) // handleConn notices a closed connection when it reads
			return true
		}
	}
	return false
}

// acceptLoop accepts connections until l is closed, and handles each in a goroutine that it adds to handlers.
func (d *admitServer) acceptLoop(ctx context.Context, l net.Listener, handlers *sync.WaitGroup) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		d.mu.Lock()
		full := d.openConns == maxPendingRequests
		if !full {
			d.openConns++
		}
		d.mu.Unlock()
		if full {
			c.Close()
			continue
		}
		handlers.Go(func() {
			defer c.Close()
			defer context.AfterFunc(ctx, func() { c.Close() })()
			d.handleConn(c)
			d.mu.Lock()
			d.openConns--
			d.mu.Unlock()
		})
	}
}

// handleConn runs the admission protocol on one connection, from the first message to sending the join string.
func (d *admitServer) handleConn(c net.Conn) {
	_ = c.SetDeadline(time.Now().Add(joinRequestTimeout))
	var seed [admission.SeedSize]byte
	rand.Read(seed[:])
	r := &joinRequest{admission.NewMember(seed, d.self), newLineConn(c), c.RemoteAddr().String()}
	if r.conn.receiveAndReply(r.Step) != nil || !d.allowRequest() || r.conn.receiveAndReply(r.Step) != nil {
		return
	}
	d.addRequest(r)
	defer d.removeRequest(r)
	confirmed, err := r.conn.receive()
	if err != nil {
		fmt.Fprintf(d.out, "%s has withdrawn its request to join\n", render.Sanitize(r.Other().Name))
		return
	}
	d.mu.Lock()
	last, err := r.Invite(confirmed, d.joinString)
	d.mu.Unlock()
	if err == nil && r.conn.send(last) == nil {
		d.joinedNames <- r.Other().Name
	}
}

// allowRequest counts a request that is about to get verification words, and reports whether it is within
// maxTotalRequests.
func (d *admitServer) allowRequest() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requestsGivenWords++
	if d.requestsGivenWords == maxTotalRequests+1 {
		close(d.tooManyRequests)
	}
	return d.requestsGivenWords <= maxTotalRequests
}

// addRequest adds r to the pending requests and prompts the user for its words.
func (d *admitServer) addRequest(r *joinRequest) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pending = append(d.pending, r)
	host, _, _ := net.SplitHostPort(r.remoteAddr)
	fmt.Fprintf(d.out, "%s (%s, %s) asks to join. It will be able to run commands on every node that has --accept exec.\nType the three words that it shows: ", render.Clip(render.Sanitize(r.Other().Name)), host, plural.Count(r.Other().Cores, "core"))
}

func (d *admitServer) removeRequest(r *joinRequest) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, other := range d.pending {
		if other == r {
			d.pending = append(d.pending[:i:i], d.pending[i+1:]...)
			return
		}
	}
}

// A lineConn exchanges newline-terminated messages over a connection.
type lineConn struct {
	conn   net.Conn
	reader *bufio.Reader
}

func newLineConn(c net.Conn) *lineConn {
	return &lineConn{c, bufio.NewReaderSize(c, admission.MaxMessage+1)}
}

func (l *lineConn) send(message []byte) error {
	_, err := l.conn.Write(append(message, '\n'))
	return err
}

// receive returns the next message. The returned slice is valid only until the next call.
func (l *lineConn) receive() ([]byte, error) {
	b, err := l.reader.ReadSlice('\n')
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

// receiveAndReply passes the next message to step, and sends the reply if step returns one.
func (l *lineConn) receiveAndReply(step func([]byte) ([]byte, error)) error {
	message, err := l.receive()
	if err != nil {
		return err
	}
	reply, err := step(message)
	if err != nil || reply == nil {
		return err
	}
	return l.send(reply)
}
