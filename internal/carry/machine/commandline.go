package machine

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/base/shellwords"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// maxCommandWordsExamined is how many words of a command line are examined as paths.
const maxCommandWordsExamined = 100_000

// namedPaths returns the paths that appear in a command line, other than those that members may read and change anyway,
// and those that the user has shared only for reading.
func (s *projectRules) namedPaths(args []string) (all []string) {
	seen, folders := make(map[string]bool), make(map[string]string)
	unnamed := *s.rules // ignore paths of other command lines, which may be dropped sooner
	unnamed.namedPathCounts = nil
	add := func(word string) {
		if i := strings.IndexAny(word, "*?["); i >= 0 {
			if s.beginsWithProgram(word[:i]) {
				return
			}
			word = word[:strings.LastIndex(word[:i], "/")+1]
		}
		if word == "" || seen[word] || len(seen) > maxCommandWordsExamined || len(word) > 4096 || strings.ContainsRune(word, 0) {
			return
		}
		seen[word] = true
		at := s.absolute(word)
		up := filepath.Dir(at)
		if folders[up] == "" {
			folders[up] = realPath(up)
		}
		at = filepath.Join(folders[up], filepath.Base(at))
		info, err := os.Lstat(at)
		if err == nil && isProgramOfEnvironment(at) { // an installed program is not writable
			return
		}
		if err == nil && info.Mode().Type() == fs.ModeSymlink {
			link := at
			at = realPath(link)
			if dataDir := enclosingDir(s.dataDirs, at); dataDir != "" && !isWithin(dataDir, link) {
				return // a wildcard may have matched the link, whose name does not show where it leads
			}
			info, err = os.Lstat(at)
		}
		if s.isReadOnly(at) {
			return
		}
		mode := uint32(tree.TypeFile | 0o644)
		if err == nil && info.IsDir() {
			mode = tree.TypeFolder | 0o755
		}
		if !s.isTooBroad(at) && (unnamed.accessTo(at, mode)&(mayList|mayRead) != mayList|mayRead || !unnamed.mayChange(at, mode)) {
			all = append(all, at)
		}
	}
	home := strings.NewReplacer("$HOME/", s.home+"/", "${HOME}/", s.home+"/")
	for _, arg := range args {
		arg = home.Replace(arg)
		for _, word := range slices.Concat([]string{arg}, strings.FieldsFunc(arg, isQuote), fragmentsOf(arg)) {
			add(word)
			if len(word) > 2 && word[0] == '-' {
				add(word[2:]) // an option with an attached path, as in -I../inc
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// beginsWithProgram reports whether the text before a wildcard is a file followed by a blank or an operator of the shell.
// The text is then a command line, whose wildcard says nothing about that file's directory.
func (s *projectRules) beginsWithProgram(text string) bool {
	nameStart := strings.LastIndex(text, "/") + 1
	nameLength := strings.IndexAny(text[nameStart:], " \t\n;|&<>")
	if nameLength <= 0 {
		return false
	}
	info, err := os.Stat(s.absolute(text[:nameStart+nameLength]))
	return err == nil && !info.IsDir()
}

func isQuote(c rune) bool { return c == '"' || c == '\'' }

// fragmentsOf returns the parts of an argument that may be paths.
func fragmentsOf(arg string) (all []string) {
	for _, fragment := range shellwords.Fragments(arg) {
		all = append(all, fragment)
	}
	return all
}
