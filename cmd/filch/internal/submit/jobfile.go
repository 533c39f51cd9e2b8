package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/jobfile"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/node/usertext"
)

// maxJobFileSize limits the size of a job file in bytes.
const maxJobFileSize = 16 << 20

// eachNodeKey is the key for --each in a job file, where "each" lists the inputs of a group.
const eachNodeKey = "each-node"

// submitFile submits each group of a job file as a job.
func (o *submitOptions) submitFile(ctx context.Context, args []string, stdin io.Reader, out, notices io.Writer) error {
	if len(args) > 0 {
		return fmt.Errorf("--file %s already contains the commands: remove the argument %q", o.jobFile, args[0])
	}
	f, err := readJobFile(o.jobFile, stdin)
	if err != nil {
		return err
	}
	if len(f.Groups) > defaults.MaxNodeJobs {
		return fmt.Errorf("--file %s: there are %d groups, but each group is a job and a node takes at most %d unfinished jobs: "+
			"combine groups with each, array or lines-of", o.jobFile, len(f.Groups), defaults.MaxNodeJobs)
	}
	listReaders, err := findListReaders(f)
	if err != nil {
		return err
	}
	var all []control.Submission
	taskCounts, totalTasks := make([]uint64, len(f.Groups)), uint64(0)
	noted := slices.Clone(o.Env) // the variables that need no further notice
	hints := &inputs.Hints{Out: notices, IsJobFile: true}
	isStdinUsed := inputs.NamesStdin(o.jobFile) || slices.ContainsFunc(f.Groups, func(g jobfile.Group) bool { return inputs.NamesStdin(g.LinesOf) })
	isStdinStored := false
	readStdin := sync.OnceValues(func() ([]byte, error) { return readStoredInput(ctx, stdin, notices) })
	for i := range f.Groups {
		of, err := o.groupOptions(f, i)
		if err != nil {
			return err
		}
		for _, kv := range of.Env {
			if name, value, _ := strings.Cut(kv, "="); namesVariable(value) && !slices.Contains(noted, kv) {
				noted = append(noted, kv)
				fmt.Fprintf(notices, "filch: env: the value of %q keeps its $, because no shell reads it: export the variable in the command to expand it\n", name)
			}
		}
		of.hints, of.warnings = hints, o.warnings
		if of.Each && !isStdinUsed {
			isStdinStored = true
			if of.stdin, err = readStdin(); err != nil {
				return fmt.Errorf("%s: %w", f.Where(i, ""), err)
			}
		}
		s, err := of.groupSubmission(ctx, &f.Groups[i], listReaders[i] >= 0, stdin, notices)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Where(i, ""), err)
		}
		if o.Home == "" && i == 0 {
			o.Home, o.isHomeImplied = of.Home, of.isHomeImplied
		} else if of.Home != o.Home {
			return fmt.Errorf("%s: this group needs a different home node (%s) than the groups before it: submit it separately", f.Where(i, ""), of.Home)
		}
		o.refusesCarry = o.refusesCarry || of.refusesCarry
		taskCounts[i] = s.TaskCount()
		totalTasks += min(taskCounts[i], defaults.MaxJobTasks) // the node names the limit of a single job
		if totalTasks > defaults.MaxNodeTasks {
			return fmt.Errorf("%s: the groups have more than %d tasks, which is the limit of a node: divide the file", f.Where(i, ""), defaults.MaxNodeTasks)
		}
		for _, k := range s.Along {
			if a, b := taskCounts[i], taskCounts[k]; a != b && s.List == nil {
				return fmt.Errorf("%s: along: this group has %s and %s has %d: the key \"along\" pairs tasks by number, so both groups need the same number of tasks", f.Where(i, "along"), plural.Count(a, "task"), f.Groups[k].ID, b)
			}
		}
		s.Title = strings.Trim(of.Demands.Title+"/"+f.Groups[i].ID, "/")
		all = append(all, s)
	}
	if !isStdinUsed && !isStdinStored {
		if err := checkUnusedInput(ctx, stdin, notices); err != nil {
			return err
		}
	}
	return o.submitAll(ctx, all, out, notices)
}

// namesVariable reports whether a shell would expand one of this process's variables in text.
func namesVariable(text string) (found bool) {
	os.Expand(text, func(name string) string {
		found = found || os.Getenv(name) != ""
		return ""
	})
	return found
}

func readJobFile(name string, stdin io.Reader) (*jobfile.File, error) {
	from := stdin
	if name == "-" {
		name = "standard input"
	} else {
		file, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("--file: %w", err)
		}
		defer file.Close()
		from = file
	}
	text, err := io.ReadAll(io.LimitReader(from, maxJobFileSize+1))
	if err == nil && len(text) > maxJobFileSize {
		err = fmt.Errorf("the file is larger than %d MiB: put long lists of inputs in a separate file, and refer to it with lines-of", maxJobFileSize>>20)
	}
	if err != nil {
		return nil, fmt.Errorf("--file %s: %w", name, err)
	}
	return jobfile.Parse(name, usertext.Decode(text))
}

// inputFlags returns the flags that describe inputs, which are no keys of a job file.
var inputFlags = sync.OnceValue(func() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(inputs.Flags).Register(flags)
	return flags
})

// groupOptions returns the options for group i of a job file. It applies the file's flags first, then the group's
// flags, and finally those of the command line, so that later values take precedence.
func (o *submitOptions) groupOptions(f *jobfile.File, i int) (*submitOptions, error) {
	of, c := new(submitOptions), &cobra.Command{Use: "submit"}
	of.register(c)
	set := func(group int, flags []jobfile.Flag) error {
		for _, one := range flags {
			where := func() string { return f.Where(group, one.Name) } // too slow to call for every key
			flag := one.Name
			if flag == eachNodeKey {
				flag = "each"
			}
			known := c.Flags().Lookup(flag) != nil && one.Name != "each" && (inputFlags().Lookup(one.Name) == nil || one.Name == jobfile.SkipBlankKey) && !slices.Contains([]string{"file", "dry-run", "name", "socket", "data-dir"}, one.Name)
			if group >= 0 && one.Name == "home" {
				return fmt.Errorf("%s: home: all groups share one home node: put this key above the first [[task]]", where())
			}
			if one.Name == "copies" || one.Name == "takeover-after" {
				return fmt.Errorf("%s: %s: a job file cannot set this flag: give --%[2]s on the command line, for a file with a single group", where(), one.Name)
			}
			if !known {
				return fmt.Errorf("%s: %s: unknown key: the keys of a group are id, run, each, array, lines-of, after, along, and the flags of \"filch submit\"", where(), one.Name)
			}
			if flag == "on" { // further nodes would widen the choice, whereas the other lists only narrow it
				of.Demands.On = nil
			}
			for _, v := range one.Values {
				var invalid *pflag.InvalidValueError
				err := c.Flags().Set(flag, v)
				if errors.As(err, &invalid) {
					err = cli.ExplainFlagValue(v, invalid.Unwrap())
				}
				if err != nil {
					return fmt.Errorf("%s: %s: %w", where(), one.Name, err)
				}
			}
		}
		return nil
	}
	if err := set(-1, f.Flags); err != nil {
		return nil, err
	}
	if err := set(i, f.Groups[i].Flags); err != nil {
		return nil, err
	}
	if len(o.Demands.On) > 0 {
		of.Demands.On = nil
	}
	var err error
	of.Files.ShowPaths = append(of.Files.ShowPaths, o.Files.ShowPaths...)
	o.flags.Visit(func(flag *pflag.Flag) {
		switch flag.Value.(type) {
		case *jobflags.SharedPaths, jobflags.NodeDirsFlag: // these flags keep their values in ShowPaths
			return
		}
		for _, v := range flagValues(flag) {
			if flag.Name != "file" && err == nil {
				err = c.Flags().Set(flag.Name, v)
			}
		}
	})
	if of.Demands.Title == "" {
		of.Demands.Title = f.Name
	}
	return of, err
}

// groupSubmission returns the submission for one group of a job file.
func (o *submitOptions) groupSubmission(ctx context.Context, g *jobfile.Group, readsListLater bool, stdin io.Reader, notices io.Writer) (s control.Submission, err error) {
	if s, err = o.baseSubmission(); err != nil {
		return s, err
	}
	o.input.Quote = g.Words
	switch {
	case g.Array != nil:
		err = o.setArrayTasks(&s, g.Run, *g.Array, notices)
	case readsListLater:
		err = o.setLaterList(&s, g)
	case g.LinesOf != "":
		err = o.setCommands(&s, g.Run, []parallel.Source{{File: g.LinesOf}}, stdin, notices)
	case g.Each != nil:
		err = o.setCommands(&s, g.Run, []parallel.Source{{Values: g.Each}}, nil, notices)
	default:
		err = o.setCommands(&s, g.Run, nil, nil, notices)
	}
	if err != nil {
		return s, err
	}
	s.After, s.Along = g.After, g.Along
	return s, o.applyPlacement(ctx, &s, notices)
}

// setArrayTasks sets the tasks of s to a single command and the range of numbers to substitute into it. If the tasks differ
// in more than that number, as with {#}, it sets a separate command for each number.
func (o *submitOptions) setArrayTasks(s *control.Submission, words []string, r jobfile.Range, notices io.Writer) error {
	// Build the command for two numbers that are unlikely to occur in it by chance, and compare the results.
	numbers := []string{"7310482659", "8642097531"}
	files := o.Files.Selection(false)
	if !strings.Contains(strings.Join(words, " "), numbers[0]) && len(files.SendTemplates)+len(files.FetchTemplates) == 0 && len(o.Files.Checkpoints) == 0 && !o.Each {
		if err := o.setCommands(s, words, []parallel.Source{{Values: numbers}}, nil, notices); err != nil {
			return err
		}
		two := s.Commands
		for i := range two {
			two[i].Line = strings.ReplaceAll(two[i].Line, numbers[i], "\x00")
			for k, word := range two[i].Argv {
				two[i].Argv[k] = strings.ReplaceAll(word, numbers[i], "\x00")
			}
		}
		if reflect.DeepEqual(two[0], two[1]) && strings.Contains(strings.Join(two[0].Argv, "")+two[0].Line, "\x00") {
			s.Commands, s.Array = two[:1], &control.Array{First: r.First, Last: r.Last}
			return nil
		}
	}
	var all []string
	for n := r.First; n <= r.Last && n-r.First <= maxExpandedTasks; n++ {
		all = append(all, strconv.FormatUint(n, 10))
	}
	return o.setCommands(s, words, []parallel.Source{{Values: all}}, nil, notices)
}

// maxExpandedTasks limits how many numbers setArrayTasks expands. A range that is cut off at this limit is already too large
// for a job.
const maxExpandedTasks = 1 << 20
