package shellwords

import (
	"iter"
	"strings"
)

const (
	// wordEnds end a word in a shell, and in the text that a shell passes to most other languages.
	wordEnds = " \t\r\n\f\"'`;|&()<>,"
	// fragmentEnds also end a path within a word, as in --in=FILE, HOST:FILE, @FILE or ${DIR:-FILE}.
	fragmentEnds = wordEnds + "=:@{}$"
)

// Fragments yields the parts of text that may be paths, each after its offset. Unlike Parse, it also finds a path inside an option,
// or inside the text of another language, as in python -c "open('/data/x')". It skips the rest of a URL that has a host.
func Fragments(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for start := 0; start < len(text); {
			rest := text[start:]
			isURL := strings.HasSuffix(text[:start], ":") && strings.HasPrefix(rest, "//") && !strings.HasPrefix(rest, "///")
			ends := fragmentEnds
			if isURL {
				ends = wordEnds
			}
			length := strings.IndexAny(rest, ends)
			if length < 0 {
				length = len(rest)
			}
			if length > 0 && !isURL && !yield(start, rest[:length]) {
				return
			}
			start += length + 1
		}
	}
}
