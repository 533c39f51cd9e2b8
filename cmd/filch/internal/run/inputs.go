package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// An intake is the inputs of a run on their way to commands.
type intake struct {
	rows     parallel.Feed // the caller closes it
	language *parallel.Language
	template *parallel.Template // of the command

	perl *perl // evaluates expressions; nil: there are none

	// Of a run only.
	tags  bool               // lines of output have a tag
	tag   *parallel.Template // it; nil: the inputs
	dir   *parallel.Template // the directory of a command, if it has replacement strings
	saved *results           // nil: output is printed

	copies []templateFile // that each command gets
}

// A way is how a command line is read that does not follow from its flags.
type way struct {
	stdin   io.Reader
	notices io.Writer
	dialect *dialect
	syntax  parallel.Syntax // of the shell
	jobs    int             // commands that run at a time
	literal bool            // there are no replacement strings
}

// open opens the sources and makes a template of the command. complete has to follow.
func (o *inputOptions) open(command []string, sources []parallel.Source, w way) (*intake, error) {
	options, err := o.reading(w.stdin, w.dialect)
	if err != nil {
		return nil, err
	}
	if w.dialect.emptyReads && len(sources) == 1 && sources[0].Values != nil && len(sources[0].Values) == 0 {
		sources = nil
	}
	for _, s := range sources {
		o.fileNames = append(o.fileNames, s.File)
	}
	rows, err := parallel.OpenRows(sources, options)
	if err != nil {
		return nil, err
	}
	in := &intake{rows: rows}
	if err := in.translate(o, rows, command, w); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return in, nil
}

func (in *intake) translate(o *inputOptions, rows *parallel.Rows, command []string, w way) (err error) {
	names := rows.Names()
	if o.header == "0" {
		names = o.fileNames
	}
	if in.language, err = o.language(names, w.dialect); err != nil {
		return err
	}
	packing, err := o.packing(w.jobs)
	if err != nil {
		return err
	}
	in.template, err = parallel.ParseTemplate(command, parallel.Style{
		Quote: o.quote, Literal: w.literal, Syntax: w.syntax, Language: in.language, Repeat: o.repeats(), Jobs: w.jobs, NoInput: packing.None && len(command) > 0,
	})
	if err != nil {
		return err
	}
	if o.fills() && in.template.Chooses() && !w.dialect.lenient {
		return errors.New("--fill, --fill-words and --xargs pass many inputs to each command, but {1} selects only one and would drop the rest: use {} instead, or omit these flags")
	}
	if packing.Most > 1 && packing.Chars == 0 {
		packing.Chars = w.dialect.chars
	}
	in.rows = parallel.Pack(rows, in.template, packing)
	return err
}

// complete has the feed return rows as the templates want them: in random order, with their total, with what expressions make of them. On an
// error it closes the feed.
func (in *intake) complete(o *inputOptions) error {
	total := o.totalJobs == 0 && (in.template.UsesTotal() || in.tag != nil && in.tag.UsesTotal())
	if o.shuffle || total {
		var order *rand.Rand
		if o.shuffle {
			order = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
		}
		feed, err := parallel.Gather(in.rows, order, "")
		if err != nil {
			return err
		}
		in.rows = feed
	}
	if o.totalJobs > 0 {
		in.rows = &foretold{in.rows, o.totalJobs}
	}
	var filters []*parallel.Template
	for _, f := range o.filter {
		t, _, err := in.language.ParseName(f)
		if err != nil {
			return errors.Join(fmt.Errorf("--filter: %w", err), in.rows.Close())
		}
		filters = append(filters, t)
	}
	codes := in.language.Expressions()
	if len(codes)+len(filters) == 0 {
		return nil
	}
	p, err := startPerl(codes)
	if err != nil {
		return errors.Join(err, in.rows.Close())
	}
	in.perl = p
	in.rows = &evaluated{Feed: in.rows, perl: p, filters: filters}
	return nil
}

// A foretold feed has the total of --total-jobs, however many rows there are.
type foretold struct {
	parallel.Feed
	total uint64
}

func (f *foretold) Next() (parallel.Row, error) {
	row, err := f.Feed.Next()
	row.Total = f.total
	return row, err
}

// renew evaluates expressions again for a row when its slot is known. Those that do not ask for it may count how often they are evaluated.
func (in *intake) renew(row *parallel.Row) error {
	if in.perl == nil || !slices.ContainsFunc(in.perl.codes, func(c parallel.Expression) bool { return strings.Contains(c.Code, "slot") }) {
		return nil
	}
	return in.perl.evaluate(row)
}

// read opens the inputs of a run, and makes templates of the flags that may have replacement strings.
func (o *runOptions) read(command []string, sources []parallel.Source, stdin io.Reader, notices io.Writer, syntax parallel.Syntax, jobs int) (*intake, error) {
	if o.log.retryFailed {
		return o.readLog(syntax)
	}
	open := o.input.open
	if _, ok := o.pipe.pipes(); ok {
		open = o.openPipe
	}
	in, err := open(command, sources, way{stdin: stdin, notices: notices, dialect: o.speaks(), syntax: syntax, jobs: jobs, literal: o.literal})
	if err != nil {
		return nil, err
	}
	in.tags = o.print.tag
	if o.given("tagstring") || o.given("ctag-string") {
		text := cmp.Or(o.print.tagString, o.print.colorTagString)
		in.tags = text != ""
		if in.tag, _, err = in.language.ParseName(unescape(text)); err != nil {
			err = fmt.Errorf("--tagstring: %w", err)
		} else if o.input.repeats() {
			in.tag = in.tag.Repeated()
		}
	}
	if in.tags && (o.host.onall || o.host.nonall) && in.tag == nil && o.speaks().lenient {
		in.tag, _, _ = in.language.ParseName(":") // the machine, which has no pattern in it
	}
	if o.hasManyDirectories() {
		var e error
		in.dir, _, e = in.language.ParseName(o.job.workdir)
		err = errors.Join(err, e)
	}
	if err == nil {
		err = in.readTemplates(o.print.templates)
	}
	if err == nil && o.print.results != "" {
		var r *parallel.Results
		if r, err = parallel.ParseResults(o.print.results, in.language, o.speaks().exactResults); err != nil {
			err = fmt.Errorf("--results: %w", err)
		} else if info, e := os.Stat(r.Dir()); r.Dir() != "" && e == nil && !info.IsDir() {
			err = fmt.Errorf("--results: %s is a file, not a directory: give another name", r.Dir())
		}
		in.saved = &results{Results: r, tags: in.tags && o.speaks().exactResults}
		in.tags = in.tags && (r == nil || r.Table == "")
	}
	if err != nil {
		return nil, errors.Join(err, in.rows.Close())
	}
	err = in.complete(&o.input)
	if in.perl != nil {
		in.perl.exits = o.speaks().lenient
	}
	return in, err
}

// readLog returns the commands that --retry-failed runs.
func (o *runOptions) readLog(syntax parallel.Syntax) (*intake, error) {
	rows, err := openRetries(o.log.file)
	if err != nil {
		return nil, err
	}
	t, err := parallel.ParseTemplate(nil, parallel.Style{Syntax: syntax})
	return &intake{rows: rows, template: t, tags: o.print.tag}, err
}

// usesSlot reports whether commands need to know their slot.
func (x *execution) usesSlot() bool {
	return x.inputs.template.UsesSlot() || x.options.speaks().variables || x.options.slotVariable != ""
}

// speaks is the dialect of the command line.
func (o *runOptions) speaks() *dialect {
	if o.dialect == nil {
		return filchRun
	}
	return o.dialect
}

// tagOf is what stands before each line that the command of a row prints, and before a TAB.
func (in *intake) tagOf(row parallel.Row) string {
	if in.tag != nil {
		return in.tag.Line(row)
	}
	return strings.Join(row.Columns, " ")
}

// feedAll gives every row to the home.
func (c *client) feedAll() error {
	last := uint64(0)
	total := int64(c.run.options.input.totalJobs)
	if total > 0 {
		c.run.knowTotal(total)
	}
	for n := int64(0); c.run.stopper.Feeding.Err() == nil; n++ {
		row, err := c.run.inputs.rows.Next()
		if err == io.EOF {
			if total == 0 {
				c.run.knowTotal(n)
			}
			return nil
		}
		if err == nil && n == 0 {
			err = c.run.begin(row)
		}
		if err != nil {
			return err
		}
		for last++; last < row.Seq; last++ { // a job log has no failed ones of these numbers
			c.run.pass(parallel.Row{Seq: last})
		}
		if c.isDone(row) {
			c.run.status.skipped()
			c.run.pass(row)
			row.Free()
			continue
		}
		if failed, err := c.run.failUnmade(row); failed || err != nil {
			if err != nil {
				return err
			}
			row.Free()
			continue
		}
		if err := c.add(row); err != nil {
			return err
		}
	}
	return context.Cause(c.run.stopper.Feeding)
}

// isDone reports whether a run that is resumed has the outcome of a row.
func (c *client) isDone(row parallel.Row) bool {
	switch {
	case !c.run.options.log.resume && !c.run.options.log.resumeFailed:
		return false
	case c.run.log == nil:
		return !c.run.options.log.resumeFailed && c.run.inputs.saved.has(row) // results do not say what has failed
	}
	return c.run.log.has(row.Seq, c.run.inputs.template.Line(row))
}
