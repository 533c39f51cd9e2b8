package submit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/jobfile"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/joblist"
)

// This file handles the groups of a job file that read their lines-of when they start. The submitting process describes how
// inputs become commands, and the job's home node follows that recipe.

func init() {
	joblist.Expand = func(encoded, text []byte) (control.Submission, error) {
		var recipe listRecipe
		if err := msgpack.Unmarshal(encoded, &recipe); err != nil {
			return control.Submission{}, err
		}
		return recipe.expand(text)
	}
}

// findListReaders returns for each group the index of the group that reads its list when it starts, or -1 if its inputs are
// known now. Groups that are paired with "along" share a list.
func findListReaders(f *jobfile.File) ([]int, error) {
	readers := make([]int, len(f.Groups))
	for i, g := range f.Groups {
		switch {
		case len(g.Along) > 0 && g.LinesOf == f.Groups[g.Along[0]].LinesOf:
			readers[i] = readers[g.Along[0]]
		case len(g.After) > 0 && canBeReadLater(g.LinesOf):
			readers[i] = i
		default:
			readers[i] = -1
		}
		for _, k := range g.Along {
			if readers[k] >= 0 && readers[k] != readers[i] {
				return nil, fmt.Errorf("%s: along: the group %s reads its list when it starts, so its number of tasks is unknown: "+
					"let this group inherit those inputs, or use \"after\"", f.Where(i, "along"), f.Groups[k].ID)
			}
		}
	}
	return readers, nil
}

// canBeReadLater reports whether a value of lines-of names a file, rather than a stream that only this process has.
func canBeReadLater(name string) bool {
	if name == "" || inputs.NamesStdin(name) || strings.HasPrefix(name, "/dev/fd/") || strings.HasPrefix(name, "/proc/self/") {
		return false
	}
	info, err := os.Stat(name)
	return err != nil || info.Mode().IsRegular()
}

// A listRecipe is the format of control.List.Recipe. Journals store it, so it may only gain fields.
type listRecipe struct {
	Words       []string     `msgpack:"w"`
	Flags       [][2]string  `msgpack:"f"` // the names and values of the input flags
	Quote       bool         `msgpack:"q"`
	Checkpoints []string     `msgpack:"c"`
	Shell       shell.Stored `msgpack:"s"`
}

// laterListRemedy ends the refusal of a setting that needs all inputs in advance.
const laterListRemedy = `a group with "after" reads its lines-of only when it starts: list the inputs with the key "each", or submit the group separately`

// setLaterList makes s read the lines of a group's list when it starts.
func (o *submitOptions) setLaterList(s *control.Submission, g *jobfile.Group) error {
	files := o.Files.Selection(false)
	if o.Each || s.Gang > 0 || len(files.SendTemplates)+len(files.FetchTemplates) > 0 {
		return errors.New("each-node, gang, and replacement strings in send or fetch need all inputs now, but " + laterListRemedy)
	}
	o.fileChoice = files.Choice
	sh, err := shell.Choose(o.Workdir)
	if err != nil {
		return err
	}
	recipe := listRecipe{
		Words: g.Run, Flags: o.inputFlagValues(), Quote: o.input.Quote, Checkpoints: o.Files.Checkpoints,
		Shell: sh.Store(strings.Fields(g.Run[0])[0]),
	}
	example, err := recipe.example()
	if err != nil {
		return err
	}
	s.Commands, s.Checkpoints = example.Commands, example.Checkpoints
	path, err := filepath.Abs(g.LinesOf)
	if err != nil {
		return err
	}
	if rel, err := filepath.Rel(s.Dir, path); err == nil && filepath.IsLocal(rel) && !s.Anywhere {
		path = rel
	}
	s.List = &control.List{Path: []byte(path)}
	s.List.Recipe, err = msgpack.Marshal(recipe)
	return err
}

// example returns the command for the input "{}", from which filch learns the job's program. The names of columns stay as
// they are, because the list's header is not known yet.
func (r listRecipe) example() (control.Submission, error) {
	r.Flags = slices.DeleteFunc(slices.Clone(r.Flags), func(flag [2]string) bool { return flag[0] == "header" || flag[0] == "skip-first-line" })
	return r.expand([]byte("{}"))
}

// inputFlagValues returns the value of listRecipe.Flags.
func (o *submitOptions) inputFlagValues() (all [][2]string) {
	inputFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(inputs.Flags).Register(inputFlags)
	o.flags.Visit(func(flag *pflag.Flag) {
		if inputFlags.Lookup(flag.Name) == nil {
			return
		}
		for _, value := range flagValues(flag) {
			all = append(all, [2]string{flag.Name, value})
		}
	})
	return all
}

// flagValues returns the arguments that give another flag the value of this one.
func flagValues(flag *pflag.Flag) []string {
	if list, ok := flag.Value.(pflag.SliceValue); ok {
		return list.GetSlice()
	}
	return []string{flag.Value.String()}
}

// open parses the recipe for the text of a list. The caller must close the rows.
func (r *listRecipe) open(text []byte) (*inputs.Source, error) {
	var input inputs.Flags
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	input.Register(flags)
	for _, flag := range r.Flags {
		if err := flags.Set(flag[0], flag[1]); err != nil {
			return nil, err
		}
	}
	input.Quote = r.Quote
	if input.Pack.MaxArgs < 1 {
		return nil, fmt.Errorf("--max-args: %d must be at least 1", input.Pack.MaxArgs)
	}
	settings := inputs.Settings{Stdin: bytes.NewReader(text), Dialect: inputs.Native, Syntax: r.Shell.Syntax, MaxJobs: 1}
	in, err := input.Open(r.Words, []parallel.Source{parallel.Stdin}, settings)
	switch {
	case err != nil:
		return nil, err
	case in.Template.UsesSlot():
		return nil, errors.Join(errSlotNumber, in.Rows.Close())
	case len(in.Language.Expressions())+len(input.Filter) > 0: // they would run with the rights of the node
		return nil, errors.Join(errors.New("a Perl expression needs all inputs now, but "+laterListRemedy), in.Rows.Close())
	}
	return in, in.AddShuffleTotalAndPerl(&input, nil)
}

// expand implements joblist.Expand.
func (r *listRecipe) expand(text []byte) (s control.Submission, err error) {
	in, err := r.open(text)
	if err != nil {
		return s, err
	}
	defer in.Rows.Close()
	checkpoints, err := jobflags.NewCheckpointNames(r.Checkpoints, in.Language)
	if err != nil {
		return s, err
	}
	var all control.CommandList
	for {
		row, err := in.Rows.Next()
		switch {
		case err == io.EOF && all.Len() == 0:
			return s, errNoInputs
		case err == io.EOF:
			err = errors.Join(all.Fill(&s), s.Expand())
			return s, err
		case err != nil:
			return s, err
		case in.Template.Skips(row):
			continue
		case all.Len() == defaults.MaxJobTasks:
			return s, errTooManyInputs
		}
		line := in.Template.Line(row)
		all.Add(r.Shell.SubmittedCommand(shell.WordsOf(in.Template, row, line), line), in.Template.AppendValues(nil, row))
		if err := errors.Join(checkpoints.AddTo(&s, row), all.CheckSize()); err != nil {
			return s, err
		}
	}
}
