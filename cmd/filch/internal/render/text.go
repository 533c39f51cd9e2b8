package render

import (
	"bufio"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// DashIfBlank returns "-" if s is blank, and s otherwise.
func DashIfBlank(s string) string {
	if strings.TrimSpace(s) == "" {
		return "-"
	}
	return s
}

// Sanitize makes untrusted text safe to print. The result cannot control a terminal, reverse the direction of a line,
// or imitate another name with invisible characters.
func Sanitize(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) && utf8.ValidString(s) {
		return s
	}
	runes := []rune(s)
	for i, r := range runes {
		if !unicode.IsPrint(r) && !joinsEmoji(runes, i) {
			runes[i] = '?'
		}
	}
	return string(runes)
}

// joinsEmoji reports whether runes[i] is a zero-width joiner between two emoji.
func joinsEmoji(runes []rune, i int) bool {
	const joiner, emojiStyle = '\u200d', '\ufe0f'
	isEmoji := func(r rune) bool { return r == emojiStyle || r > joiner && unicode.IsSymbol(r) }
	return runes[i] == joiner && i > 0 && i+1 < len(runes) && isEmoji(runes[i-1]) && isEmoji(runes[i+1])
}

// OneLine returns a command with a visible mark in place of each line break.
func OneLine(command string) string { return strings.ReplaceAll(command, "\n", "↵") }

func dashIfZero(n int) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

// formatMemoryUse formats a command's peak memory use and the memory that was reserved for it, as in 310M/512M.
func formatMemoryUse(peak, reserved int64) string {
	if peak <= 0 {
		return "-/" + formatMebibytes(reserved)
	}
	return formatMebibytes(peak) + "/" + formatMebibytes(reserved)
}

// formatMebibytes formats a number of bytes in mebibytes, rounded up.
func formatMebibytes(n int64) string { return fmt.Sprintf("%dM", (n+(1<<20)-1)>>20) }

// ShortJob returns the short form of a job's ID, which is valid on the job's home node.
func ShortJob(id string) string { return id[strings.LastIndexByte(id, '/')+1:] }

// Clip shortens a long text for a message. It keeps the end too, where a command has its input.
func Clip(s string) string {
	const headRunes, tailRunes = 36, 24
	if r := []rune(s); len(r) > headRunes+tailRunes {
		s = string(r[:headRunes]) + "…" + string(r[len(r)-tailRunes:])
	}
	return OneLine(s)
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}

func formatTimeSince(t time.Time) string { return time.Since(t).Round(time.Second).String() }

func formatElapsed(from time.Time, to *time.Time) string {
	if to == nil {
		return "-"
	}
	return formatSeconds(to.Sub(from).Seconds())
}

func formatSeconds(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	if d < time.Second {
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// WriteJSON writes v to w as JSON.
func WriteJSON(w io.Writer, v any) error {
	// Unlike a json.Encoder, this one indents while it encodes, and does not hold the whole text in memory.
	out := bufio.NewWriter(w)
	err := jsonv2.MarshalEncode(jsontext.NewEncoder(out, json.DefaultOptionsV1(), jsontext.WithIndent("  ")), v, json.DefaultOptionsV1())
	return cmp.Or(out.Flush(), err) // Flush returns a write error without the encoder's wrapping
}

// maxNodesListed is the number of nodes that a message lists by name before it just counts the rest.
const maxNodesListed = 20

// NameList joins names for one line of text. If there are many, it lists the first few and counts the rest.
func NameList(names []string) string {
	if more := len(names) - maxNodesListed; more > 0 {
		names = append(slices.Clone(names[:maxNodesListed]), fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}
