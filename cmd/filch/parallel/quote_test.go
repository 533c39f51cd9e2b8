package parallel

import (
	"strings"
	"testing"
)

// TestQuotesAreThoseOfParallel: the quotes are those that GNU parallel prints under each of these shells.
func TestQuotesAreThoseOfParallel(t *testing.T) {
	for shell, want := range map[string]string{
		"bash": `'a b' 'it'"'"'s' 'x\y' 'a=b' a_b`,
		"fish": `'a b' 'it'"'"'s' 'x\y' 'a=b' a_b`,
		"tcsh": `a\ b it\'s x\\y a\=b a_b`,
		"rc":   `a' 'b it''''s x'\'y a'='b a_b`,
	} {
		var got []byte
		for _, v := range []string{"a b", "it's", `x\y`, "a=b", "a_b"} {
			got = append(SyntaxOf(shell).AppendQuoted(got, v), ' ')
		}
		if string(got) != want+" " {
			t.Errorf("%s: got %s, want %s", shell, got, want)
		}
	}
}

// TestShellOf: processes that are shells are recognised, with the name that finds the shell.
func TestShellOf(t *testing.T) {
	for args, want := range map[string]string{
		"bash": "bash", "/usr/bin/zsh": "zsh", "-ksh": "ksh login", "[sh]": "sh", "sh|-c|x": "sh", "busybox|ash|x": "busybox ash", "/bin/busybox|sh": "/bin/busybox sh",
		"-sh": "sh login", "bash ./script": "bash", "busybox|ls": "", "sshd: a": "", "flush": "", "foo.sh": "", "": "", "make": "", "fish|-l": "fish",
	} {
		words, login := ShellOf(strings.Split(args, "|"))
		got := strings.Join(words, " ")
		if login {
			got += " login"
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", args, got, want)
		}
	}
}
