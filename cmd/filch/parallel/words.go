package parallel

import (
	"path"
	"slices"
	"strings"
)

// A word is one argument of a template that needs no shell.
type word struct {
	parts []templatePart
	// presentIfEmpty reports that the word is passed even if its values are empty, because it has text or empty quotes.
	// In contrast, a word that is only {7} is omitted for rows with six columns.
	presentIfEmpty  bool
	repeatsPerValue bool           // the word contains {}, so it is repeated for each value of a row
	repeatedParts   []templatePart // if not nil, only these parts repeat: with -q, the text after the last blank
}

// splitWords splits a template like a shell, or returns nil if that needs a shell. It does not interpret the
// first word, which needs the list of every shell's own commands. It handles blanks, quotes around plain text,
// and backslashes before plain characters; everything else, and every replacement string inside quotes, is left
// to the shell. For a shell without Bourne syntax it handles blanks only.
// With repeat, a word with {} stands for as many words as there are values.
func splitWords(parts []templatePart, x Syntax, repeat bool) []word {
	s := wordSplitter{leavesQuotesToShell: x != Bourne, repeat: repeat}
	for _, p := range parts {
		if p.placeholder != nil {
			s.addPlaceholder(p.placeholder)
		} else if !s.addText(p.text) {
			return nil
		}
	}
	s.endWord()
	return s.words
}

// A wordSplitter splits the parts of a template into words.
type wordSplitter struct {
	words               []word
	cur                 word
	buf                 []byte // text of the current word that has not been added as a part yet
	leavesQuotesToShell bool   // quotes and backslashes are left to the shell

	repeat bool // a word with {} is repeated; blanks delimit such a word even inside quotes
}

func (s *wordSplitter) addPlaceholder(f *placeholder) {
	s.endText()
	s.cur.parts = append(s.cur.parts, templatePart{placeholder: f})
}

func (s *wordSplitter) endText() {
	if len(s.buf) > 0 {
		s.cur.parts = append(s.cur.parts, templatePart{text: string(s.buf)})
		s.cur.presentIfEmpty = true
		s.buf = s.buf[:0]
	}
}

func (s *wordSplitter) endWord() {
	s.endText()
	if len(s.cur.parts) > 0 || s.cur.presentIfEmpty {
		s.cur.repeatsPerValue = s.repeat && hasAllValuesPlaceholder(s.cur.parts)
		s.words = append(s.words, s.cur)
	}
	s.cur = word{}
}

// addText adds the text between two replacement strings. It returns false if the text needs a shell. Quotes must open
// and close within the text.
func (s *wordSplitter) addText(t string) bool {
	for i := 0; i < len(t); i++ {
		switch c := t[i]; {
		case c == ' ' || c == '\t':
			s.endWord()
		case s.leavesQuotesToShell && (c == '\'' || c == '"' || c == '\\' || c >= 0x80):
			return false
		case c == '\'' || c == '"':
			n := strings.IndexByte(t[i+1:], c)
			if n < 0 {
				return false
			}
			quoted := t[i+1 : i+1+n]
			if c == '"' && strings.ContainsAny(quoted, "$`\\!") || s.repeat && strings.ContainsAny(quoted, whiteSpace) {
				return false
			}
			s.buf = append(s.buf, quoted...)
			s.cur.presentIfEmpty = true
			i += n + 1
		case c == '\\':
			i++
			if i == len(t) || t[i] == '\n' {
				return false
			}
			s.buf = append(s.buf, t[i])
		case plainByte[c] || c >= 0x80:
			s.buf = append(s.buf, c)
		default:
			return false
		}
	}
	return true
}

// plainByte holds the bytes that do not end, join or change words outside quotes, at any position.
var plainByte = byteSet("-+./_,:@%=0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz")

// argv substitutes a row into the words.
func (t *Template) argv(r *Row) []string {
	argv := make([]string, 0, len(t.words)+len(r.Columns))
	for i := range t.words {
		w := &t.words[i]
		if !w.repeatsPerValue || len(r.Columns) < 2 {
			argv = w.appendTo(argv, r, allValues, t.jobs)
			continue
		}
		for k := range r.Columns {
			if k == 1 && w.repeatedParts != nil {
				w = &word{parts: w.repeatedParts}
			}
			argv = w.appendTo(argv, r, k, t.jobs)
		}
	}
	return argv
}

// appendTo appends the arguments that w becomes for a row: usually one; more when a {} stands for several
// columns, none when w is empty. only is the index of the value that {} stands for, or allValues.
func (w *word) appendTo(argv []string, r *Row, only, jobs int) []string {
	if len(w.parts) == 1 && w.parts[0].placeholder == nil {
		return append(argv, w.parts[0].text)
	}
	buf := make([]byte, 0, 128) // stays on the stack
	present := w.presentIfEmpty
	for _, p := range w.parts {
		if p.placeholder == nil {
			buf = append(buf, p.text...)
			continue
		}
		from, to := p.placeholder.valueRange(r, only)
		for i := from; i < to; i++ {
			v, _ := p.placeholder.value(r, i, jobs)
			if len(w.parts) == 1 {
				argv = append(argv, v)
				continue
			}
			if i > from {
				argv = append(argv, string(buf))
				buf = buf[:0]
			}
			buf = append(buf, v...)
			present = true
		}
		if len(w.parts) == 1 && (to > from || !w.presentIfEmpty) {
			return argv
		}
	}
	if present {
		argv = append(argv, string(buf))
	}
	return argv
}

// SplitAgain detects a command that changes its meaning when its words are joined and split again by a shell. It
// returns the first word that the caller's shell passed as one argument and that would become several, such as "exit 1"
// in sh -c "exit 1". It returns "" if there is no such word, or if the splitting looks intended:
//
//   - The command is one string, or its first word has blanks: it is written as a line.
//   - The word begins with an operator ("| sort -n", "> {}.log") or an option ("-crf 20").
//   - The word has quotes of its own around its blanks.
//   - The program joins its arguments with blanks itself, as echo and ssh do, and no other syntax is in the word.
func SplitAgain(command []string) string {
	if len(command) < 2 || strings.ContainsAny(command[0], blanks) {
		return ""
	}
	joins := slices.Contains([]string{"echo", "eval", "ssh"}, path.Base(command[0]))
	for _, w := range command[1:] {
		if hasUnquotedBlank(w) && !strings.ContainsAny(w[:1], "|&;<>()-") && !(joins && isPlainPhrase(w)) {
			return w
		}
	}
	return ""
}

const blanks = " \t\n"

// hasUnquotedBlank reports whether w has a blank that neither quotes nor a backslash protect.
func hasUnquotedBlank(w string) bool {
	quote := byte(0)
	for i := 0; i < len(w); i++ {
		switch c := w[i]; {
		case c == '\\' && quote != '\'':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '\'' || c == '"':
			quote = c
		case strings.IndexByte(blanks, c) >= 0:
			return true
		}
	}
	return false
}

// isPlainPhrase reports whether w is plain text with single blanks between its words.
func isPlainPhrase(w string) bool {
	for i := range len(w) {
		if c := w[i]; !plainByte[c] && c < 0x80 && strings.IndexByte(" {}", c) < 0 {
			return false
		}
	}
	return strings.Join(strings.Fields(w), " ") == w
}
