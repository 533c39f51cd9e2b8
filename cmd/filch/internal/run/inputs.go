package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A runInputs holds the input rows of a run, and the further templates that only a run in the foreground has.
type runInputs struct {
	inputs.Source

	tagsOutput  bool                      // each line of output is prefixed with a tag
	tagTemplate *parallel.Template        // the tag; nil means that the inputs are the tag
	dirOf       func(parallel.Row) string // returns the directory of a row; nil if all rows have the same
	results     *resultStore              // nil without --results

	templateFiles   []templateFile          // the files of --template
	files           *jobflags.FileSelection // the files that the flags select; may be nil
	hasSpecialNames bool                    // flags add replacement strings, or give a command several inputs

	nodeRows     *nodeRows // the same as rows with --each, once the nodes are chosen; otherwise nil
	onlyNodeTags bool      // with --each, the tag has nothing but the node's name
}

// openInputs opens the inputs of a run, and parses the flags that may contain replacement strings.
func (p *runPlan) openInputs(command []string, sources []parallel.Source, stdin io.Reader, notices io.Writer, syntax parallel.Syntax, jobs int) (*runInputs, error) {
	o := p.options
	if o.joblog.retryFailed {
		return p.openRetryInputs(syntax)
	}
	open, hints := o.input.Open, (*inputs.Hints)(nil)
	if _, ok := o.pipe.activeFlag(); ok {
		open = o.openPipe
	} else if !o.quiet && !o.activeDialect().noHints {
		hints = &inputs.Hints{Out: notices}
	}
	source, err := open(command, sources, inputs.Settings{
		Stdin: stdin, Notices: notices, Hints: hints, Dialect: &o.activeDialect().Dialect, Syntax: syntax, MaxJobs: jobs, Literal: o.literal,
		FlagTemplates: []string{inputs.Unescape(cmp.Or(o.print.tagString, o.print.colorTagString)), o.job.Workdir, o.print.results},
	})
	if err != nil {
		return nil, err
	}
	in := &runInputs{Source: *source, tagsOutput: o.print.tag, files: o.job.Files.Selection(o.literal)}
	in.hasSpecialNames = len(in.Language.Expressions()) > 0 ||
		slices.ContainsFunc(strings.Fields("replace plus rpl header max-args max-replace-args max-lines fill fill-words xargs"), o.isSet)
	if o.isSet("tagstring") || o.isSet("ctag-string") {
		text := cmp.Or(o.print.tagString, o.print.colorTagString)
		in.tagsOutput = text != ""
		if in.tagTemplate, _, err = in.Language.ParseName(inputs.Unescape(text)); err != nil {
			err = fmt.Errorf("--tagstring: %w", err)
		} else if o.input.RepeatsWords() {
			in.tagTemplate = in.tagTemplate.Repeated()
		}
	}
	if in.tagsOutput && (o.gnuCompat.onall || o.gnuCompat.nonall) && in.tagTemplate == nil && o.activeDialect().GNUQuirks {
		in.tagTemplate, _, _ = in.Language.ParseName(":") // the tag is the host name, which is ":" for this machine
	}
	if o.job.Each && o.print.output != cli.OutputJSON && !o.dryRun {
		in.tagsOutput, in.onlyNodeTags = true, !in.tagsOutput
	}
	if o.hasWorkdirTemplate() {
		template, _, e := in.Language.ParseName(o.job.Workdir)
		in.dirOf, err = template.Line, errors.Join(err, e)
	}
	if err == nil {
		err = in.readTemplates(o.print.templates)
	}
	if err == nil && o.print.results != "" {
		var r *parallel.Results
		if r, err = parallel.ParseResults(o.print.results, in.Language, o.activeDialect().verbatimResultDirNames); err != nil {
			err = fmt.Errorf("--results: %w", err)
		} else if info, e := os.Stat(r.Dir()); r.Dir() != "" && e == nil && !info.IsDir() {
			err = fmt.Errorf("--results: %s is a file, not a directory: give another name", r.Dir())
		}
		in.results = &resultStore{Results: r, tagsOutput: in.tagsOutput && o.activeDialect().verbatimResultDirNames}
		in.tagsOutput = in.tagsOutput && (r == nil || r.Table == "")
	}
	if err != nil {
		return nil, errors.Join(err, in.Rows.Close())
	}
	return in, in.AddShuffleTotalAndPerl(&o.input, in.tagTemplate)
}

// usesSlot reports whether commands need to know their slot.
func (x *execution) usesSlot() bool {
	return x.inputs.Template.UsesSlot() || x.options.activeDialect().setsParallelEnv || x.options.slotVariable != ""
}

// activeDialect returns the dialect of the command line, which is filchDialect by default.
func (o *runOptions) activeDialect() *dialect {
	if o.dialect == nil {
		return filchDialect
	}
	return o.dialect
}

// tagOf returns the tag for the output of row. The tag and a tab are printed before each line. It returns ""
// if neither the output nor the files of --results have tags, because joining the columns of a wide row takes time.
func (in *runInputs) tagOf(row parallel.Row) string {
	if !in.tagsOutput && in.results == nil {
		return ""
	}
	tag := strings.Join(row.Columns, " ")
	if in.tagTemplate != nil {
		tag = in.tagTemplate.Line(row)
	}
	if in.nodeRows == nil {
		return tag
	}
	name := render.Sanitize(in.nodeRows.nameOf(row))
	if in.onlyNodeTags || tag == "" {
		return name
	}
	return name + "\t" + tag
}

// feedAll reads every row and gives it to the home, except for rows that are already done or cannot run.
func (c *client) feedAll() error {
	last := uint64(0)
	nextRow, total, err := c.run.openFeed()
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.maxUnfinished = c.run.readAheadLimit(total > 0)
	c.mu.Unlock()
	if total > 0 {
		c.run.setTotal(total)
	}
	for n := int64(0); c.run.stopper.StartCtx.Err() == nil; n++ {
		row, err := nextRow()
		if err == io.EOF {
			if n == 0 {
				c.run.inputs.Hints.NoInputs()
			}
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
		for last++; last < row.Seq; last++ { // empty rows and --retry-failed leave gaps in the row numbers
			c.run.skipOutput(parallel.Row{Seq: last})
		}
		if c.isAlreadyDone(row) {
			c.run.statusLine.taskSkipped()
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
	return context.Cause(c.run.stopper.StartCtx)
}

// openFeed returns the function that yields the run's rows, and their number, or 0 if that is unknown.
//
// It reads up to maxReadAheadForTotal rows before any command starts in two cases: quick commands could otherwise pass a --halt
// percentage before the total is known, and inputs that share their files of --results are best refused at once.
func (x *execution) openFeed() (nextRow func() (parallel.Row, error), total int64, err error) {
	o := x.options
	total = int64(o.input.TotalJobs)
	needsTotal := total == 0 && x.plan.halt.Percent > 0 && o.pipe.isCountable()
	checksResults := x.inputs.results != nil && x.inputs.results.HasTemplate() && x.inputs.Stored && !o.activeDialect().sharesResultFiles
	if !needsTotal && !checksResults {
		return x.readRow, total, nil
	}
	var rows []parallel.Row
	var readErr error
	for readErr == nil && len(rows) < maxReadAheadForTotal && x.stopper.StartCtx.Err() == nil {
		var row parallel.Row
		if row, readErr = x.readRow(); readErr == nil {
			rows = append(rows, row)
		}
	}
	switch {
	case readErr == io.EOF:
		total = cmp.Or(total, int64(len(rows)))
	case errors.Is(readErr, parallel.ErrSharedResults):
		return nil, 0, readErr
	case len(rows) == maxReadAheadForTotal && needsTotal && !o.activeDialect().haltsLate:
		return nil, 0, fmt.Errorf("--halt %s: there are too many inputs to count in advance: %s", o.halt, haltCountAdvice)
	}
	return func() (row parallel.Row, _ error) {
		switch {
		case len(rows) > 0:
			row, rows = rows[0], rows[1:]
			return row, nil
		case readErr != nil:
			return row, readErr
		}
		return x.readRow()
	}, total, nil
}

// haltCountAdvice is the remedy for a --halt percentage of an unknown number.
const haltCountAdvice = "give the number of commands with --total-jobs N, or a number in place of the percentage"

// readRow returns the next row of the inputs, and reserves its files of --results.
func (x *execution) readRow() (parallel.Row, error) {
	row, err := x.inputs.Rows.Next()
	if err != nil || x.inputs.results == nil || x.options.activeDialect().sharesResultFiles || x.inputs.Template.Skips(row) {
		return row, err
	}
	if err = x.inputs.results.Reserve(row); err != nil {
		row.Free()
	}
	return row, err
}

// isAlreadyDone reports whether --resume or --resume-failed should skip row, because an earlier run completed it.
func (c *client) isAlreadyDone(row parallel.Row) bool {
	switch {
	case !c.run.options.joblog.resume && !c.run.options.joblog.resumeFailed:
		return false
	case c.run.joblog == nil:
		// The files of --results do not record which commands failed.
		return !c.run.options.joblog.resumeFailed && c.run.inputs.results.isSaved(row)
	}
	return c.run.joblog.isDone(row.Seq, c.run.inputs.Template.Line(row))
}
