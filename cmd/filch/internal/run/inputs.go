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
type runInputs struct {
	rows     parallel.Feed // the caller closes it
	language *parallel.Language
	template *parallel.Template // of the command

	perl *perlProcess // evaluates expressions; nil: there are none

	// Of a run only.
	tagsOutput      bool               // lines of output have a tag
	tagTemplate     *parallel.Template // it; nil: the inputs
	workdirTemplate *parallel.Template // the directory of a command, if it has replacement strings
	results         *resultStore       // nil: output is printed

	templateFiles []templateFile // that each command gets
}

// A way is how a command line is read that does not follow from its flags.
type inputEnv struct {
	stdin   io.Reader
	notices io.Writer
	dialect *dialect
	syntax  parallel.Syntax // of the shell
	maxJobs int             // commands that run at a time
	literal bool            // there are no replacement strings
}

// open opens the sources and makes a template of the command. complete has to follow.
func (o *inputOptions) open(command []string, sources []parallel.Source, env inputEnv) (*runInputs, error) {
	options, err := o.readOptions(env.stdin, env.dialect)
	if err != nil {
		return nil, err
	}
	if env.dialect.emptySourceReadsStdin && len(sources) == 1 && sources[0].Values != nil && len(sources[0].Values) == 0 {
		sources = nil
	}
	for _, s := range sources {
		o.sourceFileNames = append(o.sourceFileNames, s.File)
	}
	rows, err := parallel.OpenRows(sources, options)
	if err != nil {
		return nil, err
	}
	in := &runInputs{rows: rows}
	if err := in.parseCommand(o, rows, command, env); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return in, nil
}

func (in *runInputs) parseCommand(o *inputOptions, rows *parallel.Rows, command []string, env inputEnv) (err error) {
	names := rows.Names()
	if o.header == "0" {
		names = o.sourceFileNames
	}
	if in.language, err = o.buildLanguage(names, env.dialect); err != nil {
		return err
	}
	packing, err := o.packing(env.maxJobs)
	if err != nil {
		return err
	}
	in.template, err = parallel.ParseTemplate(command, parallel.Style{
		Quote: o.quote, Literal: env.literal, Syntax: env.syntax, Language: in.language, Repeat: o.repeatsWords(), Jobs: env.maxJobs, NoInput: packing.None && len(command) > 0,
	})
	if err != nil {
		return err
	}
	if o.fillsCommandLine() && in.template.Chooses() && !env.dialect.gnuQuirks {
		return errors.New("--fill, --fill-words and --xargs pass many inputs to each command, but {1} selects only one and would drop the rest: use {} instead, or omit these flags")
	}
	if packing.Most > 1 && packing.Chars == 0 {
		packing.Chars = env.dialect.defaultMaxChars
	}
	in.rows = parallel.Pack(rows, in.template, packing)
	return err
}

// wrapFeed has the feed return rows as the templates want them: in random order, with their total, with what expressions make of them. On an
// error it closes the feed.
func (in *runInputs) wrapFeed(o *inputOptions) error {
	total := o.totalJobs == 0 && (in.template.UsesTotal() || in.tagTemplate != nil && in.tagTemplate.UsesTotal())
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
		in.rows = &fixedTotalFeed{in.rows, o.totalJobs}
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
	in.rows = &perlFeed{Feed: in.rows, perl: p, filters: filters}
	return nil
}

// A foretold feed has the total of --total-jobs, however many rows there are.
type fixedTotalFeed struct {
	parallel.Feed
	total uint64
}

func (f *fixedTotalFeed) Next() (parallel.Row, error) {
	row, err := f.Feed.Next()
	row.Total = f.total
	return row, err
}

// reevaluateWithSlot evaluates expressions again for a row when its slot is known. Those that do not ask for it may count how often they are evaluated.
func (in *runInputs) reevaluateWithSlot(row *parallel.Row) error {
	if in.perl == nil || !slices.ContainsFunc(in.perl.expressions, func(c parallel.Expression) bool { return strings.Contains(c.Code, "slot") }) {
		return nil
	}
	return in.perl.evaluate(row)
}

// openInputs opens the inputs of a run, and makes templates of the flags that may have replacement strings.
func (o *runOptions) openInputs(command []string, sources []parallel.Source, stdin io.Reader, notices io.Writer, syntax parallel.Syntax, jobs int) (*runInputs, error) {
	if o.joblog.retryFailed {
		return o.openRetryInputs(syntax)
	}
	open := o.input.open
	if _, ok := o.pipe.activeFlag(); ok {
		open = o.openPipe
	}
	in, err := open(command, sources, inputEnv{stdin: stdin, notices: notices, dialect: o.activeDialect(), syntax: syntax, maxJobs: jobs, literal: o.literal})
	if err != nil {
		return nil, err
	}
	in.tagsOutput = o.print.tag
	if o.isSet("tagstring") || o.isSet("ctag-string") {
		text := cmp.Or(o.print.tagString, o.print.colorTagString)
		in.tagsOutput = text != ""
		if in.tagTemplate, _, err = in.language.ParseName(unescape(text)); err != nil {
			err = fmt.Errorf("--tagstring: %w", err)
		} else if o.input.repeatsWords() {
			in.tagTemplate = in.tagTemplate.Repeated()
		}
	}
	if in.tagsOutput && (o.host.onall || o.host.nonall) && in.tagTemplate == nil && o.activeDialect().gnuQuirks {
		in.tagTemplate, _, _ = in.language.ParseName(":") // the machine, which has no pattern in it
	}
	if o.hasWorkdirTemplate() {
		var e error
		in.workdirTemplate, _, e = in.language.ParseName(o.job.workdir)
		err = errors.Join(err, e)
	}
	if err == nil {
		err = in.readTemplates(o.print.templates)
	}
	if err == nil && o.print.results != "" {
		var r *parallel.Results
		if r, err = parallel.ParseResults(o.print.results, in.language, o.activeDialect().exactResultPaths); err != nil {
			err = fmt.Errorf("--results: %w", err)
		} else if info, e := os.Stat(r.Dir()); r.Dir() != "" && e == nil && !info.IsDir() {
			err = fmt.Errorf("--results: %s is a file, not a directory: give another name", r.Dir())
		}
		in.results = &resultStore{Results: r, tagsOutput: in.tagsOutput && o.activeDialect().exactResultPaths}
		in.tagsOutput = in.tagsOutput && (r == nil || r.Table == "")
	}
	if err != nil {
		return nil, errors.Join(err, in.rows.Close())
	}
	err = in.wrapFeed(&o.input)
	if in.perl != nil {
		in.perl.propagatesExit = o.activeDialect().gnuQuirks
	}
	return in, err
}

// openRetryInputs returns the commands that --retry-failed runs.
func (o *runOptions) openRetryInputs(syntax parallel.Syntax) (*runInputs, error) {
	rows, err := openRetryFeed(o.joblog.file)
	if err != nil {
		return nil, err
	}
	t, err := parallel.ParseTemplate(nil, parallel.Style{Syntax: syntax})
	return &runInputs{rows: rows, template: t, tagsOutput: o.print.tag}, err
}

// usesSlot reports whether commands need to know their slot.
func (x *execution) usesSlot() bool {
	return x.inputs.template.UsesSlot() || x.options.activeDialect().setsParallelEnv || x.options.slotVariable != ""
}

// activeDialect is the dialect of the command line.
func (o *runOptions) activeDialect() *dialect {
	if o.dialect == nil {
		return filchDialect
	}
	return o.dialect
}

// tagOf is what stands before each line that the command of a row prints, and before a TAB.
func (in *runInputs) tagOf(row parallel.Row) string {
	if in.tagTemplate != nil {
		return in.tagTemplate.Line(row)
	}
	return strings.Join(row.Columns, " ")
}

// feedAll gives every row to the home.
func (c *client) feedAll() error {
	last := uint64(0)
	total := int64(c.run.options.input.totalJobs)
	if total > 0 {
		c.run.setTotal(total)
	}
	for n := int64(0); c.run.stopper.Feeding.Err() == nil; n++ {
		row, err := c.run.inputs.rows.Next()
		if err == io.EOF {
			if total == 0 {
				c.run.setTotal(n)
			}
			return nil
		}
		if err == nil && n == 0 {
			err = c.run.writeResultsHeader(row)
		}
		if err != nil {
			return err
		}
		for last++; last < row.Seq; last++ { // a job log has no failed ones of these numbers
			c.run.skipOutput(parallel.Row{Seq: last})
		}
		if c.isAlreadyDone(row) {
			c.run.status.taskSkipped()
			c.run.skipOutput(row)
			row.Free()
			continue
		}
		if failed, err := c.run.commitIfUnrunnable(row); failed || err != nil {
			if err != nil {
				return err
			}
			row.Free()
			continue
		}
		if err := c.addRow(row); err != nil {
			return err
		}
	}
	return context.Cause(c.run.stopper.Feeding)
}

// isAlreadyDone reports whether a run that is resumed has the outcome of a row.
func (c *client) isAlreadyDone(row parallel.Row) bool {
	switch {
	case !c.run.options.joblog.resume && !c.run.options.joblog.resumeFailed:
		return false
	case c.run.joblog == nil:
		return !c.run.options.joblog.resumeFailed && c.run.inputs.results.isSaved(row) // results do not say what has failed
	}
	return c.run.joblog.isDone(row.Seq, c.run.inputs.template.Line(row))
}
