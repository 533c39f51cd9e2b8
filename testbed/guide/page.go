package guide

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// root is the root of the repository, seen from the directory in which the tests of a package run.
var root = findRoot()

// findRoot returns the nearest directory above the working directory that has a go.mod file.
func findRoot() string {
	const maxDepth = 4
	dir := ".."
	for range maxDepth {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
		dir = filepath.Join(dir, "..")
	}
	return dir
}

// A snippet is one command of a page, or a whole block in a language other than the shell's.
type snippet struct {
	line    int    // the number of its first line on the page
	text    string // without the prompt
	shown   string // the output that a console block shows after the command
	command bool
}

// A page is the code of a Markdown document.
type page struct {
	snippets []snippet
	spans    []string // the code spans of the prose
}

var codeSpan = regexp.MustCompile("`([^`]+)`")

// readPage reads a page, which is named by its path from the root of the repository.
func readPage(name string) (page, error) {
	text, err := os.ReadFile(filepath.Join(root, name))
	return parsePage(string(text)), err
}

// parsePage finds the snippets and code spans of a page. A block in the language "text" shows output, and is left out.
func parsePage(text string) (p page) {
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		language, isFence := strings.CutPrefix(strings.TrimSpace(lines[i]), "```")
		if !isFence {
			for _, span := range codeSpan.FindAllStringSubmatch(lines[i], -1) {
				p.spans = append(p.spans, span[1])
			}
			continue
		}
		first := i + 1
		i = first
		for i < len(lines) && strings.TrimSpace(lines[i]) != "```" {
			i++
		}
		switch language {
		case "text":
		case "sh", "console":
			p.snippets = append(p.snippets, splitCommands(lines[first:i], first+1, language == "console")...)
		default:
			p.snippets = append(p.snippets, snippet{line: first + 1, text: strings.Join(lines[first:i], "\n")})
		}
	}
	return p
}

// splitCommands returns the commands of a block whose first line has the given number. In a transcript, a command
// follows the prompt of a user or of root, and all other lines are output.
func splitCommands(lines []string, number int, transcript bool) (commands []snippet) {
	for i, line := range lines {
		last := len(commands) - 1
		hasPrompt := strings.HasPrefix(line, "$ ") || strings.HasPrefix(line, "# ")
		switch {
		case last >= 0 && strings.HasSuffix(commands[last].text, `\`):
			commands[last].text += "\n" + line
		case transcript && hasPrompt:
			commands = append(commands, snippet{line: number + i, text: line[len("$ "):], command: true})
		case transcript && last >= 0:
			commands[last].shown += line + "\n"
		case line != "" && !strings.HasPrefix(line, "#"):
			commands = append(commands, snippet{line: number + i, text: line, command: true})
		}
	}
	return commands
}
