package run

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/topology"
)

// gnuVersion is the release of GNU parallel that filch follows.
const gnuVersion = 20221122

// accepted are flags of GNU parallel that a run has no use for, and takes all the same: what they ask for is so, or happens in another way that
// docs/parallel.md describes.
var accepted = strings.Fields(`compress compress-program decompress-program ctrl-c no-ctrl-c session plain profile ssh ssh-delay rsync-opts controlmaster filter-hosts debug`)

// hostOptions are the flags of GNU parallel that name machines or ask about this one.
type hostOptions struct {
	logins     []string
	loginFiles []string
	nonall     bool
	onall      bool

	version                                bool
	minVersion                             int
	countCores, countSockets, countThreads bool
	longest                                bool
	limits                                 bool
	citation, recordEnv                    bool
	shellQuote                             int

	noOrder           bool // -k, perhaps of a profile, has no effect
	byCores, bySocket bool // what --jobs counts in place of CPUs
}

func (o *hostOptions) register(f *pflag.FlagSet) {
	before := make(map[string]bool)
	f.VisitAll(func(f *pflag.Flag) { before[f.Name] = true })
	f.StringArrayVarP(&o.logins, "sshlogin", "S", nil, "")
	f.StringArrayVar(&o.loginFiles, "sshloginfile", nil, "")
	f.BoolVar(&o.nonall, "nonall", false, "")
	f.BoolVar(&o.onall, "onall", false, "")
	f.BoolVarP(&o.version, "version", "V", false, "")
	f.IntVar(&o.minVersion, "minversion", 0, "")
	f.BoolVar(&o.countCores, "number-of-cores", false, "")
	f.BoolVar(&o.countSockets, "number-of-sockets", false, "")
	f.BoolVar(&o.countThreads, "number-of-threads", false, "")
	f.BoolVar(&o.longest, "max-line-length-allowed", false, "")
	f.BoolVar(&o.limits, "show-limits", false, "")
	f.BoolVar(&o.citation, "citation", false, "")
	f.BoolVar(&o.recordEnv, "record-env", false, "")
	f.CountVar(&o.shellQuote, "shell-quote", "")
	f.BoolVar(&o.noOrder, "no-keep-order", false, "")
	f.BoolVar(&o.byCores, "use-cores-instead-of-threads", false, "")
	f.BoolVar(&o.bySocket, "use-sockets-instead-of-threads", false, "")
	names := gnuNames(false)
	for _, name := range accepted {
		if names[name].value == '=' {
			f.String(name, "", "")
		} else {
			f.Bool(name, false, "")
		}
	}
	f.VisitAll(func(f *pflag.Flag) { f.Hidden = f.Hidden || !before[f.Name] })
}

// check refuses other machines: filch reaches them by its nodes.
func (o *hostOptions) check() error {
	logins := strings.Split(strings.Join(o.logins, ","), ",")
	for _, name := range o.loginFiles {
		text, err := os.ReadFile(name)
		if err != nil {
			return fmt.Errorf("--sshloginfile: %w", err)
		}
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); !strings.HasPrefix(line, "#") {
				logins = append(logins, line)
			}
		}
	}
	for _, login := range logins {
		if host := login[strings.LastIndexByte(login, '/')+1:]; host != "" && host != ":" {
			return fmt.Errorf("--sshlogin %s: %s", login, substitutes["sshlogin"])
		}
	}
	return nil
}

// inform answers the flags that ask something, and reports whether there was one.
func (o *hostOptions) inform(out io.Writer) (informed bool, err error) {
	answer := ""
	switch {
	case o.version:
		answer = fmt.Sprintf("GNU parallel %d\nThis is filch %s. Its command line follows that of GNU parallel.", gnuVersion, version())
	case o.minVersion > 0:
		answer = strconv.Itoa(gnuVersion)
		if o.minVersion > gnuVersion {
			err = cli.ExitCode(parallel.ExitError)
		}
	case o.countThreads:
		answer = strconv.Itoa(cli.UsableCPUs())
	case o.countCores, o.countSockets:
		answer = strconv.Itoa(countUnits(o.countSockets))
	case o.longest:
		answer = strconv.Itoa(maxLine)
	case o.citation:
		answer = "filch does not ask to be cited. To cite GNU parallel, run its own --citation."
	case o.recordEnv: // commands get the whole environment
		return true, nil
	case o.limits:
		fmt.Fprintf(out, "Maximal size of command: %d\nMaximal usable size of command: %d\n", maxLine, gnuParallel.chars)
		return false, nil
	default:
		return false, nil
	}
	_, failed := fmt.Fprintln(out, answer)
	return true, errors.Join(err, failed)
}

// countUnits returns the number of cores or sockets; where the machine does not show them, that of CPUs.
func countUnits(sockets bool) int {
	machine, err := topology.Read()
	if err != nil {
		return cli.UsableCPUs()
	}
	units := make(map[int]bool)
	for _, c := range machine.CPUs {
		if sockets {
			units[c.Package] = true
		} else {
			units[c.Core] = true
		}
	}
	return len(units)
}

func version() string {
	info, _ := debug.ReadBuildInfo()
	return cli.VersionOf(info).Version
}

// maxLine is the longest argument that Linux passes to a command, 128 KiB, less what parallel leaves free.
const maxLine = 130329
