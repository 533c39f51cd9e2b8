package run

import (
	"bufio"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A perl is the system's Perl, which evaluates the expressions of a run: {= … =} and those of --rpl. One process does so for all rows. It is
// safe for concurrent use.
type perlProcess struct {
	expressions    []parallel.Expression
	propagatesExit bool // an expression that ends the process ends the run with its exit code, as in GNU parallel

	mu       sync.Mutex // held during a question
	cmd      *exec.Cmd
	requests *bufio.Writer
	replies  *bufio.Reader
	stdin    io.Closer // its standard input
}

// perlScript reads rows and answers with the values of the expressions that are its arguments.
//
//go:embed perl.pl
var perlScript string

// startPerl starts the process, which compiles the expressions.
func startPerl(codes []parallel.Expression) (*perlProcess, error) {
	program, err := exec.LookPath("perl")
	if err != nil {
		return nil, errors.New("{= … =} and --rpl require Perl, which is not installed: install perl, or use the shell, for example $(printf %s {} | sed …)")
	}
	args := []string{"-e", perlScript, "--"}
	for _, c := range codes {
		args = append(args, c.Code)
	}
	p := &perlProcess{expressions: codes, cmd: exec.Command(program, args...)}
	p.cmd.Stderr = os.Stderr
	in, err := p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.requests, p.replies, p.stdin = bufio.NewWriter(in), bufio.NewReader(out), in
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("cannot start %s: %w", program, err)
	}
	if _, err := p.readInt(); err != nil { // it is ready
		p.close()
		return nil, errors.New("a Perl expression ({= … =}, --rpl or --filter) does not compile: see the error above")
	}
	return p, nil
}

// close ends the process.
func (p *perlProcess) close() error {
	p.stdin.Close()
	p.cmd.Wait() // how it ends has no meaning
	return nil
}

// evaluate computes the expressions for a row.
func (p *perlProcess) evaluate(row *parallel.Row) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.evaluateLocked(row)
}

// filter does the same, and skips the row unless all filters hold, which may use the values as @arg.
func (p *perlProcess) filter(row *parallel.Row, filters []*parallel.Template) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.evaluateLocked(row)
	for _, f := range filters {
		if err == nil && !row.Skipped {
			var holds bool
			holds, err = p.isTrue(f.Line(*row))
			row.Skipped = !holds
		}
	}
	return err
}

// evaluateLocked is evaluate for a caller that has mu.
func (p *perlProcess) evaluateLocked(row *parallel.Row) error {
	fmt.Fprintf(p.requests, "%d\n%d\n%d\n%d\n", row.Seq, row.Slot, row.Total, len(row.Columns))
	for _, c := range row.Columns {
		fmt.Fprintf(p.requests, "%d\n%s", len(c), c)
	}
	for _, c := range p.expressions {
		fmt.Fprintln(p.requests, c.Column)
	}
	if err := p.requests.Flush(); err != nil {
		return p.exitError(err)
	}
	skipped, err := p.readInt()
	if err != nil {
		return p.exitError(err)
	}
	row.Skipped, row.Computed = skipped != 0, make([][]parallel.Value, len(p.expressions))
	for i := range p.expressions {
		n, err := p.readInt()
		for ; n > 0 && err == nil; n-- {
			var v parallel.Value
			if v, err = p.readValue(); err == nil {
				row.Computed[i] = append(row.Computed[i], v)
			}
		}
		if err != nil {
			return p.exitError(err)
		}
	}
	return nil
}

// isTrue reports whether an expression is true of the row that was asked about last. The caller has mu.
func (p *perlProcess) isTrue(code string) (bool, error) {
	fmt.Fprintf(p.requests, "true\n%d\n%s", len(code), code)
	if err := p.requests.Flush(); err != nil {
		return false, p.exitError(err)
	}
	n, err := p.readInt()
	if err != nil {
		return false, p.exitError(err)
	}
	return n != 0, nil
}

// exitError returns what an expression that has ended its process means for the run.
func (p *perlProcess) exitError(err error) error {
	if p.propagatesExit {
		p.close()
		return cli.ExitCode(p.cmd.ProcessState.ExitCode() & parallel.ExitError)
	}
	return fmt.Errorf("the Perl interpreter exited while evaluating an expression: %w", err)
}

// readInt reads one from a line.
func (p *perlProcess) readInt() (int, error) {
	line, err := p.replies.ReadString('\n')
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSuffix(line, "\n"))
}

func (p *perlProcess) readValue() (v parallel.Value, err error) {
	bare, err := p.readInt()
	if err != nil {
		return v, err
	}
	n, err := p.readInt()
	if err != nil {
		return v, err
	}
	text := make([]byte, n)
	_, err = io.ReadFull(p.replies, text)
	return parallel.Value{Text: string(text), Bare: bare != 0}, err
}

// perlFeed is a feed of rows with the values of expressions, and with what --filter says of them.
type perlFeed struct {
	parallel.Feed
	perl    *perlProcess
	filters []*parallel.Template
}

// Next implements parallel.Feed.
func (e *perlFeed) Next() (parallel.Row, error) {
	row, err := e.Feed.Next()
	if err == nil {
		err = e.perl.filter(&row, e.filters)
	}
	return row, err
}

// Close implements parallel.Feed.
func (e *perlFeed) Close() error { return errors.Join(e.perl.close(), e.Feed.Close()) }
