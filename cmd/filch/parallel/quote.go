package parallel

import "strings"

// AppendQuoted appends s as one word of a shell with Bourne syntax.
func AppendQuoted(dst []byte, s string) []byte { return Bourne.AppendQuoted(dst, s) }

// AppendQuoted appends s as one word, exactly as GNU parallel does, except for backslashes for fish and
// non-ASCII letters for csh, where parallel is wrong. Text that is harmless to every shell stays unquoted.
func (x Syntax) AppendQuoted(dst []byte, s string) []byte {
	switch {
	case s == "":
		return append(dst, "''"...)
	case isShellSafe(s):
		return append(dst, s...)
	case x == Csh:
		return appendEscaped(dst, s)
	case x == Rc:
		return appendQuotedRc(dst, s)
	}
	for first := true; ; first = false {
		piece, rest, more := strings.Cut(s, "'")
		if x == Fish && (strings.Contains(piece, `\\`) || strings.HasSuffix(piece, `\`)) {
			piece = strings.ReplaceAll(piece, `\`, `\\`)
		}
		if piece != "" || !first && more {
			dst = append(dst, '\'')
			dst = append(dst, piece...)
			dst = append(dst, '\'')
		}
		if !more {
			return dst
		}
		dst = append(dst, `"'"`...)
		s = rest
	}
}

// quotedLength returns the length of what AppendQuoted appends for s, or slightly more.
func (x Syntax) quotedLength(s string) int {
	if s != "" && isShellSafe(s) {
		return len(s)
	}
	return len(x.AppendQuoted(nil, s))
}

// appendEscaped appends s with a backslash before every byte that may be special to csh. A newline and its backslash
// also need double quotes around them.
func appendEscaped(dst []byte, s string) []byte {
	for i := range len(s) {
		switch c := s[i]; {
		case c == '\n':
			dst = append(dst, "\"\\\n\""...)
		case isShellSpecialByte[c]:
			dst = append(dst, '\\', c)
		default:
			dst = append(dst, c)
		}
	}
	return dst
}

// appendQuotedRc doubles single quotes, and quotes each run of bytes that are special to rc.
func appendQuotedRc(dst []byte, s string) []byte {
	for s != "" {
		n := 0
		for n < len(s) && (isShellSpecialByte[s[n]] || s[n] == '\n' || s[n] > 0x81) {
			n++
		}
		if n > 0 {
			dst = append(dst, '\'')
			dst = append(dst, strings.ReplaceAll(s[:n], "'", "''")...)
			dst = append(dst, '\'')
			s = s[n:]
			continue
		}
		dst = append(dst, s[0])
		s = s[1:]
	}
	return dst
}

// isShellSpecialByte holds the ASCII bytes that csh and rc may treat as more than text, apart from the newline.
var isShellSpecialByte = func() (set [256]bool) {
	set = byteSet("\\#?`(){}[]^*<=>~|; \"!$&'")
	for c := 2; c <= 26; c++ {
		set[c] = c != '\n'
	}
	return set
}()

// isShellSafe reports whether s is plain text to every shell.
func isShellSafe(s string) bool {
	for i := range len(s) {
		if !shellSafeByte[s[i]] {
			return false
		}
	}
	return true
}

var shellSafeByte = byteSet("-+./_0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz")

// byteSet returns the set of the bytes of s.
func byteSet(s string) (set [256]bool) {
	for i := range len(s) {
		set[s[i]] = true
	}
	return set
}

// A Syntax is the quoting syntax of a family of shells. The zero value is that of sh, bash, zsh and every
// unknown shell.
type Syntax uint8

// The families of shells.
const (
	Bourne Syntax = iota
	Fish          // a backslash is an escape even within single quotes
	Csh           // "!" is special within every kind of quotes
	Rc            // a single quote is escaped by doubling it
)

// SyntaxOf returns the syntax of a shell by its path, or by its name in GNU parallel.
func SyntaxOf(shell string) Syntax {
	switch name := shell[strings.LastIndexByte(shell, '/')+1:]; {
	case name == "fish":
		return Fish
	case strings.HasSuffix(name, "csh"):
		return Csh
	case name == "rc":
		return Rc
	}
	return Bourne
}

// shellNames are the programs that GNU parallel accepts as shells when it looks for its caller's shell, and yash.
var shellNames = func() map[string]bool {
	names := make(map[string]bool)
	for _, n := range strings.Fields("ash bash bsd-csh csh dash fdsh fish fizsh ksh ksh93 lksh mksh pdksh posh rbash rc rush rzsh sash sh static-sh tcsh yash zsh") {
		names[n] = true
	}
	return names
}()

// ShellOf identifies a shell from the arguments of its process. It returns the shell's name, followed by the applet's
// name for busybox, or nil if the process is not a shell. login reports that the name may stand for another shell,
// because login(1) and csh start several shells as "-sh".
//
// The first argument may be a path, start with "-", be in brackets, or contain the whole command line if the process
// has changed its title.
func ShellOf(args []string) (shell []string, login bool) {
	if len(args) == 0 {
		return nil, false
	}
	words := append(strings.Split(args[0], " "), args[1:]...)
	name := strings.Trim(words[0], "[]")
	name = name[strings.LastIndexByte(name, '/')+1:]
	if name == "busybox" && len(words) > 1 && shellNames[words[1]] {
		return words[:2:2], false
	}
	name, login = strings.CutPrefix(name, "-")
	if !shellNames[name] {
		return nil, false
	}
	return []string{name}, login
}
