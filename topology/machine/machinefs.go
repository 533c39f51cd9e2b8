package machine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// Limits on how much is read from one file or directory. A sysfs file holds at most one page. The text files grow with
// the number of CPUs (about 1.5 KB each in cpuinfo) or mounts. Longer files are truncated rather than rejected, and the
// parsers accept truncated input.
const (
	maxSmallFile  = 64 << 10
	maxTextFile   = 16 << 20
	maxDirEntries = 4 * maxCPUs
)

const (
	cpuDir  = "sys/devices/system/cpu"
	nodeDir = "sys/devices/system/node"
)

// A machineFS reads the files of one machine: the live one or a copy. Every method
// returns an empty value where a file is missing, unreadable or invalid,
// because in any real tree some file is.
type machineFS struct{ fsys fs.FS }

// readText reads up to limit bytes of a file.
func (t machineFS) readText(limit int64, elem ...string) (string, bool) {
	name := path.Join(elem...)
	if !fs.ValidPath(name) {
		return "", false
	}
	f, err := t.fsys.Open(name)
	if err != nil {
		return "", false
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil && len(b) == 0 {
		return "", false
	}
	return string(b), true
}

func (t machineFS) readSmall(elem ...string) (string, bool) { return t.readText(maxSmallFile, elem...) }

func (t machineFS) readMask(elem ...string) (cpuSet, bool) {
	text, ok := t.readSmall(elem...)
	if !ok {
		return nil, false
	}
	s, err := parseMask(text)
	return s, err == nil
}

func (t machineFS) readList(elem ...string) (cpuSet, bool) {
	text, ok := t.readSmall(elem...)
	if !ok {
		return nil, false
	}
	s, err := parseList(text)
	return s, err == nil
}

// readNumber reads a file that starts with a decimal number.
func (t machineFS) readNumber(elem ...string) (int64, bool) {
	text, ok := t.readSmall(elem...)
	if !ok {
		return 0, false
	}
	return leadingNumber(text)
}

func (t machineFS) exists(elem ...string) bool {
	_, err := fs.Stat(t.fsys, path.Join(elem...))
	return err == nil
}

// listDir lists a directory, at most maxDirEntries names, in no particular order.
func (t machineFS) listDir(elem ...string) []string {
	f, err := t.fsys.Open(path.Join(elem...))
	if err != nil {
		return nil
	}
	defer f.Close()
	dir, ok := f.(fs.ReadDirFile)
	if !ok {
		return nil
	}
	entries, err := dir.ReadDir(maxDirEntries)
	if err != nil && !errors.Is(err, io.EOF) && len(entries) == 0 {
		return nil
	}
	out := make([]string, 0, len(entries))
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// numberedEntries returns the set of n for which the directory has an entry named prefix+n.
func (t machineFS) numberedEntries(prefix string, elem ...string) cpuSet {
	var s cpuSet
	for _, name := range t.listDir(elem...) {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			if n, err := strconv.Atoi(rest); err == nil && rest[0] != '+' {
				s.add(n)
			}
		}
	}
	return s
}

func cpuPath(cpu int) string   { return fmt.Sprintf("%s/cpu%d", cpuDir, cpu) }
func nodePath(node int) string { return fmt.Sprintf("%s/node%d", nodeDir, node) }

// maxNumberDigits bounds the digits of a decimal number in a file: enough for
// any int64 that the kernel prints.
const maxNumberDigits = 19

// maxMaskDigits limits the length of a hexadecimal CPU mask in sysfs. Each digit holds four CPUs, and the limit allows
// as many digits again for leading zeros, because the kernel pads masks to the size that it was built for.
const maxMaskDigits = 2 * maxCPUs / 4

var errEmpty = errors.New("empty")

// parseList reads the kernel's list format: "0-3,8\n". Numbers of maxCPUs and
// above are left out. An empty list is the empty set.
func parseList(text string) (cpuSet, error) {
	var s cpuSet
	text = strings.TrimSpace(strings.TrimRight(text, "\x00"))
	if text == "" {
		return s, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		lo, hi, ranged := strings.Cut(part, "-")
		first, err := parseNumber(lo)
		if err != nil {
			return nil, fmt.Errorf("list %q: %w", clip(text), err)
		}
		last := first
		if ranged {
			if last, err = parseNumber(hi); err != nil {
				return nil, fmt.Errorf("list %q: %w", clip(text), err)
			}
		}
		if last < first {
			return nil, fmt.Errorf("list %q: the range %q ends before it begins", clip(text), clip(part))
		}
		s.addRange(int(min(first, maxCPUs)), int(min(last, maxCPUs)))
	}
	return s, nil
}

// parseMask reads the kernel's mask format: hexadecimal words of 32 bits, the
// most significant first, with commas between them ("3,ffffffff") or, as old
// kernels and some tools print it, without.
func parseMask(text string) (cpuSet, error) {
	text = strings.TrimSpace(strings.TrimRight(text, "\x00"))
	if text == "" {
		return nil, fmt.Errorf("mask: %w", errEmpty)
	}
	digits, err := maskDigits(text)
	if err != nil {
		return nil, err
	}
	var s cpuSet
	for i := range len(digits) {
		v, ok := hexValue(digits[len(digits)-1-i])
		if !ok {
			return nil, fmt.Errorf("mask %q: %q is not a hexadecimal digit", clip(text), digits[len(digits)-1-i])
		}
		for bit := range 4 {
			if v&(1<<bit) != 0 {
				s.add(4*i + bit)
			}
		}
	}
	return s, nil
}

// maskDigits joins the comma-separated words of a CPU mask into one hexadecimal number. Every word but the first stands
// for 32 bits however few digits it was printed with.
func maskDigits(text string) (string, error) {
	const wordDigits = 8
	var b strings.Builder
	for i, word := range strings.Split(text, ",") {
		word = strings.TrimPrefix(strings.TrimSpace(word), "0x")
		if word == "" {
			return "", fmt.Errorf("mask %q has an %w group of digits: check for an extra comma", clip(text), errEmpty)
		}
		if pad := wordDigits - len(word); i > 0 && pad > 0 {
			b.WriteString(strings.Repeat("0", pad))
		}
		b.WriteString(word)
		if b.Len() > maxMaskDigits {
			return "", fmt.Errorf("mask %q has more than %d digits", clip(text), maxMaskDigits)
		}
	}
	return b.String(), nil
}

func hexValue(c byte) (byte, bool) {
	switch {
	case '0' <= c && c <= '9':
		return c - '0', true
	case 'a' <= c && c <= 'f':
		return c - 'a' + 10, true
	case 'A' <= c && c <= 'F':
		return c - 'A' + 10, true
	default:
		return 0, false
	}
}

// parseNumber reads a decimal number without sign.
func parseNumber(text string) (int64, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, errEmpty
	}
	if len(text) > maxNumberDigits {
		return 0, fmt.Errorf("number %q is too long", clip(text))
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, fmt.Errorf("%q is not a number", clip(text))
	}
	return int64(n), nil
}

// leadingNumber reads the decimal digits that text begins with, as atoi does:
// "32K\n" is 32 and "-1" is -1.
func leadingNumber(text string) (int64, bool) {
	text = strings.TrimSpace(text)
	neg := strings.HasPrefix(text, "-")
	text = strings.TrimPrefix(text, "-")
	end := 0
	for end < len(text) && end < maxNumberDigits && '0' <= text[end] && text[end] <= '9' {
		end++
	}
	n, err := strconv.ParseInt(text[:end], 10, 64)
	if err != nil {
		return 0, false
	}
	if neg {
		n = -n
	}
	return n, true
}

// parseSize parses a cache size as sysfs prints it, usually "32K" and rarely "1M", and returns it in bytes. A number
// without a unit is taken as KiB.
func parseSize(text string) int64 {
	n, ok := leadingNumber(text)
	if !ok || n < 0 || n > 1<<40 {
		return 0
	}
	switch strings.TrimLeft(strings.TrimSpace(text), "0123456789") {
	case "M", "MB":
		return n << 20
	default:
		return n << 10
	}
}

// clip shortens a piece of a file for an error message.
func clip(s string) string {
	const most = 40
	if len(s) > most {
		return s[:most] + "..."
	}
	return s
}
