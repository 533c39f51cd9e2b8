// Package batchscript refuses commands that run a script with directives for another scheduler, such as #SBATCH lines.
// To a shell these are comments, so the script would run without its array index, resources and limits, and could
// succeed with a wrong result.
//
// Obeying the directives was rejected, because most of them have no exact counterpart, and the script also expects the
// scheduler's variables and programs.
//
// The package is on the fast path of "filch exec", so it imports only the standard library.
package batchscript

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

const (
	// maxHeadBytes is how much of a script is searched. Directives count only before its first command.
	maxHeadBytes = 16 << 10

	// maxCachedFiles bounds the memory of a Checker whose commands all run different scripts.
	maxCachedFiles = 1024
)

// A Checker checks the commands of one job, and reads each script only once. The zero value is ready for use, and it
// is safe for concurrent use.
type Checker struct {
	// SkipsPath saves the search for programs in $PATH, which would slow down a single short command.
	SkipsPath bool

	mu       sync.Mutex
	verdicts map[script]error
}

// A script is a file that a command executes.
type script struct {
	dir, name string
	isInPath  bool // the shell searches $PATH for name
}

// Check returns an error if a command in the directory dir runs a batch script. The command consists of the words argv,
// or if there are none, of a line for the shell. Files that cannot be read pass.
func (c *Checker) Check(dir string, argv []string, line string) error {
	commands := [][]string{argv}
	if len(argv) == 0 {
		commands = splitCommands(line)
	}
	for _, words := range commands {
		words = skipWrappers(words)
		if len(words) == 0 {
			continue
		}
		var err error
		operand := slices.IndexFunc(words[1:], func(w string) bool { return !strings.HasPrefix(w, "-") }) + 1
		switch {
		case words[0] == "cd" && operand > 0:
			dir = resolve(dir, words[operand])
		case operand == 0 || !isInterpreter(words[0]):
			err = c.checkScript(script{dir: dir, name: words[0], isInPath: !strings.Contains(words[0], "/")})
		case operand > 1 && strings.HasSuffix(words[operand-1], "c"): // as in sh -c LINE
			err = c.Check(dir, nil, words[operand])
		default:
			err = c.checkScript(script{dir: dir, name: words[operand]})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *Checker) checkScript(s script) error {
	if s.isInPath && c.SkipsPath {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	verdict, isKnown := c.verdicts[s]
	if isKnown {
		return verdict
	}
	if prefix := firstDirective(s.readHead()); prefix != "" {
		verdict = fmt.Errorf("%s has %s lines, which filch does not obey: replace them with flags such as --cores, --mem and --timeout, "+
			`and pass the index of an array task as an argument ("$1", with ::: 1 2 3), because variables such as $%s are not set`, s.name, prefix, indexVariable(prefix))
	}
	if c.verdicts == nil || len(c.verdicts) >= maxCachedFiles {
		c.verdicts = make(map[script]error)
	}
	c.verdicts[s] = verdict
	return verdict
}

// readHead returns the beginning of the script, or "" if it is not a regular file that can be read.
func (s script) readHead() string {
	path := resolve(s.dir, s.name)
	if s.isInPath {
		path, _ = exec.LookPath(s.name)
	}
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() { // reading a pipe would take the script away from its interpreter
		return ""
	}
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	head := make([]byte, min(info.Size(), maxHeadBytes))
	n, _ := io.ReadFull(file, head)
	return string(head[:n])
}

// resolve returns the path of name for a process in the directory dir.
func resolve(dir, name string) string {
	if rest, ok := strings.CutPrefix(name, "~/"); ok {
		return filepath.Join(os.Getenv("HOME"), rest)
	}
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// firstDirective returns the prefix of the first directive for Slurm, PBS, LSF or Grid Engine in a script, or "".
func firstDirective(text string) string {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 0:
		case !strings.HasPrefix(fields[0], "#"):
			return ""
		case len(fields) > 1 && indexVariable(fields[0]) != "" && fields[1][0] == '-':
			return fields[0]
		}
	}
	return ""
}

// indexVariable returns the variable with the index of an array task under the scheduler whose directives begin with prefix,
// or "" if there is no such scheduler.
func indexVariable(prefix string) string {
	switch prefix {
	case "#SBATCH":
		return "SLURM_ARRAY_TASK_ID"
	case "#PBS":
		return "PBS_ARRAY_INDEX"
	case "#BSUB":
		return "LSB_JOBINDEX"
	case "#$":
		return "SGE_TASK_ID"
	}
	return ""
}

// isInterpreter reports whether a program executes the file that is its first operand.
func isInterpreter(program string) bool {
	name := strings.TrimRight(filepath.Base(program), "0123456789.")
	return program == "." || slices.Contains([]string{"sh", "bash", "dash", "zsh", "ksh", "csh", "tcsh", "source", "python", "perl", "Rscript", "julia"}, name)
}

// skipWrappers returns words without the assignments, keywords and programs that precede the real command, as in
// "A=1 nice -n 5 ./sim.sh".
func skipWrappers(words []string) []string {
	wrappers := []string{"env", "exec", "time", "nice", "nohup", "timeout", "stdbuf", "taskset", "{", "!", "if", "then", "else", "do"}
	for len(words) > 0 {
		word := words[0]
		isOption := word == "" || word[0] == '-' || '0' <= word[0] && word[0] <= '9' && !strings.Contains(word, "/")
		name, _, isAssignment := strings.Cut(word, "=")
		if !isOption && !(isAssignment && !strings.Contains(name, "/")) && !slices.Contains(wrappers, filepath.Base(word)) {
			break
		}
		words = words[1:]
	}
	return words
}

// splitCommands returns the words of each simple command in a line for the shell. It removes quotes, but expands nothing.
// Package shellwords cannot do this, because the fast path of "filch exec" may not import its parser (see package firstinit).
func splitCommands(line string) (commands [][]string) {
	var words []string
	var word []byte
	var quote byte
	line += "\n"
	for i := 0; i < len(line); i++ {
		switch char := line[i]; {
		case char == '\\' && quote != '\'' && i+1 < len(line):
			i++
			word = append(word, line[i])
		case quote != 0 && char == quote:
			quote = 0
		case quote == 0 && (char == '\'' || char == '"'):
			quote = char
		case quote != 0 || !endsWord(char):
			word = append(word, char)
		default:
			if len(word) > 0 {
				words, word = append(words, string(word)), word[:0]
			}
			if char == '>' { // the target of a redirection is neither a program nor a script
				words = append(words, ">")
			} else if len(words) > 0 && strings.IndexByte(" \t<", char) < 0 {
				commands, words = append(commands, words), nil
			}
		}
	}
	return commands
}

// endsWord reports whether the shell ends a word at a character that is not quoted.
func endsWord(char byte) bool {
	switch char {
	case ' ', '\t', '\n', '<', '>', ';', '&', '|', '(', ')':
		return true
	}
	return false
}
