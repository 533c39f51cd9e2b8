package run

import (
	"bufio"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// printOptions are the flags of "filch run" that control how the commands' output is printed or saved, and whether
// progress is shown.
type printOptions struct {
	keepOrder        bool
	tag              bool
	lineBuffer       bool
	ungroup          bool
	output           cli.OutputFormat
	results          string
	parset           string // the value of --_parset; see parseParset
	progressBar, eta bool

	tagString     string
	showCommand   int
	verbose       bool
	progress      bool
	latestLine    bool
	outputToFiles bool
	color         bool
	colorFailed   bool
	tmpdir        string
	templates     []string

	colorTag       bool
	colorTagString string
}

func (o *printOptions) register(f *pflag.FlagSet) {
	f.StringVar(&o.tagString, "tagstring", "",
		"prefix each line of output with `TEXT` and a tab; TEXT may contain replacement strings such as {}")
	f.CountVarP(&o.showCommand, "show-command", "v", "print each command before its output")
	f.BoolVarP(&o.verbose, "verbose", "t", false, "print each command to standard error when it starts")
	f.BoolVar(&o.progress, "progress", false,
		"show how many commands are running and how many have finished, if standard error is a terminal")
	f.BoolVar(&o.latestLine, "latest-line", false,
		"show only the latest line of each command's output, updated in place; without a terminal, act like "+
			"--line-buffer")
	f.BoolVar(&o.outputToFiles, "files", false, "save each command's output in a temporary file, and print the file's name")
	f.BoolVar(&o.color, "color", false, "print each command's output in a different colour")
	f.BoolVar(&o.colorTag, "ctag", false, "")
	f.StringVar(&o.colorTagString, "ctag-string", "", "")
	f.Lookup("ctag").Hidden, f.Lookup("ctag-string").Hidden = true, true
	f.BoolVar(&o.colorFailed, "color-failed", false, "highlight the output of failed commands in colour")
	f.StringArrayVar(&o.templates, "template", nil,
		"for each command, copy a template file and expand replacement strings such as {} in the copy; "+
			"`FILE=COPY` names the template and the copy, as in t.conf={.}.conf; may be repeated")
	f.StringVar(&o.tmpdir, "tmpdir", "", "store buffered output in the directory `DIR` instead of $TMPDIR")
}

// exportTmpdir sets $TMPDIR to the value of --tmpdir, for this process and its commands.
func (o *printOptions) exportTmpdir() error {
	if o.tmpdir == "" {
		return nil
	}
	if info, err := os.Stat(o.tmpdir); err != nil || !info.IsDir() {
		return fmt.Errorf("--tmpdir: %s is not a directory", o.tmpdir)
	}
	return os.Setenv("TMPDIR", o.tmpdir)
}

// backgroundColors lists colours of the 256-colour terminal palette on which white text is readable.
var backgroundColors = []int{134, 21, 28, 130, 24, 90, 64, 160, 61, 100, 30, 125}

// colorOf returns the escape sequence that selects the colour for a command's output, or "" for no colour.
func (o *printOptions) colorOf(seq uint64, failed bool) string {
	color := 0
	switch {
	case failed && o.colorFailed:
		color = 196
	case o.color:
		color = backgroundColors[(seq-1)%uint64(len(backgroundColors))]
	default:
		return ""
	}
	return fmt.Sprintf("\x1b[48;5;%03d;38;5;231m\x1b[K", color)
}

// writeTempFile writes the output of a task to a temporary file for --files, and returns the file's name.
func writeTempFile(s parallel.Stream) (string, error) {
	f, err := os.CreateTemp("", "par*.par")
	if err != nil {
		return "", fmt.Errorf("--files: %w", err)
	}
	w := bufio.NewWriter(f)
	_, err = s.WriteTo(w)
	if err == nil {
		err = w.Flush()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return "", fmt.Errorf("--files: %w", err)
	}
	return f.Name(), nil
}
