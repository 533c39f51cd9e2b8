package guide

import (
	"embed"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

//go:embed scripts
var scriptFiles embed.FS

//go:embed prelude.sh
var prelude string

// A Place is the surroundings that a script needs. Each has a test that runs its scripts.
type Place string

const (
	// Laptop is the home directory of the ordinary user ann, on a machine from which she can log in to the script's other
	// machines. TestGuide in testbed/tests/addhosts provides it.
	Laptop Place = "laptop"
	// Toolchain is an empty directory and an empty network, with the Go caches of the user who runs the test. An account
	// without these caches would compile filch for minutes. TestGuideWithGo in this package provides it.
	Toolchain Place = "toolchain"
	// Docker is an empty directory on a machine with a Docker engine. TestGuideWithDocker in testbed/tests/compose provides it.
	Docker Place = "docker"
)

// A Script runs commands of one page. In every place, it finds filch in PATH and the repository's files in $CLONE.
type Script struct {
	Name     string   // the name of its file, without the extension
	Machines []string // the machines that it needs beside the laptop, as its header lists them
	// Program is the text for bash, which has the prelude and the page's commands.
	Program string

	page    string
	place   Place
	needs   []string
	nightly bool
	taken   []int // the lines of the page at which the snippets of its steps begin
}

var (
	header = regexp.MustCompile(`(?m)^# (page|place|machines|needs|tier): (.*)$`)
	// step captures the beginning of a step's line, its verb, its text, and the rest of the line.
	step = regexp.MustCompile(`^(\s*(?:via=\S+ )?)(run|fails|start|save) '([^']+)'(.*)$`)
)

// readScripts returns all scripts, joined with their pages.
func readScripts() (all []Script, err error) {
	files, err := fs.Glob(scriptFiles, "scripts/*.sh")
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		text, err := scriptFiles.ReadFile(file)
		if err != nil {
			return nil, err
		}
		s := parseHeader(string(text))
		s.Name = strings.TrimSuffix(path.Base(file), ".sh")
		if !slices.Contains([]Place{Laptop, Toolchain, Docker}, s.place) {
			return nil, fmt.Errorf("%s: no test provides the place %q", file, s.place)
		}
		p, err := readPage(s.page)
		if err == nil {
			err = s.join(string(text), p)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, s)
	}
	return all, nil
}

func parseHeader(text string) Script {
	values := make(map[string]string)
	for _, found := range header.FindAllStringSubmatch(text, -1) {
		values[found[1]] = found[2]
	}
	return Script{
		Machines: strings.Fields(values["machines"]),
		page:     values["page"],
		place:    Place(values["place"]),
		needs:    strings.Fields(values["needs"]),
		nightly:  values["tier"] == "3",
	}
}

// join sets the script's program to its text, with the page's code in each step.
func (s *Script) join(text string, p page) error {
	var program strings.Builder
	program.WriteString(prelude)
	remaining := p.snippets
	for i, line := range strings.Split(text, "\n") {
		parts := step.FindStringSubmatch(line)
		if parts == nil {
			program.WriteString(line + "\n")
			continue
		}
		before, verb, beginning, rest := parts[1], parts[2], parts[3], parts[4]
		var found snippet
		if strings.HasPrefix(beginning, "`") {
			at := slices.IndexFunc(p.spans, func(span string) bool { return strings.HasPrefix("`"+span+"`", beginning) })
			if at < 0 {
				return fmt.Errorf("line %d: the prose of %s does not have %s", i+1, s.page, beginning)
			}
			found.text = p.spans[at]
		} else {
			at := slices.IndexFunc(remaining, func(c snippet) bool {
				return strings.HasPrefix(c.text, beginning) && c.command == (verb != "save")
			})
			if at < 0 {
				return fmt.Errorf("line %d: after the previous step, %s has nothing that begins with %q", i+1, s.page, beginning)
			}
			found, remaining = remaining[at], remaining[at+1:]
			s.taken = append(s.taken, found.line)
		}
		fmt.Fprintf(&program, "shown=%s\n%s%s %s%s\n", quote(found.shown), before, verb, quote(found.text), rest)
	}
	s.Program = program.String()
	return nil
}

// quote returns text as one word of the shell.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
