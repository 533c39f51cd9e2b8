//go:build system

package parallel

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
)

// FuzzTemplate: a command that runs without a shell gets the same arguments as through a shell.
func FuzzTemplate(f *testing.F) {
	for _, s := range []string{"echo {}", "echo x{}y {1}{2} {3}", `grep "a b" 'c"d'\ e {1.}`, "a {//}/{/.} {%}{#}", "e {-1} ''", "{", "{{}}", "{1", "{-", "é {}=\\é"} {
		f.Add(s, "a b", "it's/ x.y")
	}
	f.Add("echo {}", "$x", "\xff`*\n")
	f.Fuzz(func(t *testing.T, template, a, b string) {
		parsed, err := ParseTemplate([]string{template}, Style{})
		if err != nil {
			return
		}
		row := Row{Seq: 3, Slot: 1, Columns: []string{a, b}}
		argv := parsed.Words(row)
		if argv == nil {
			return
		}
		all := strings.Join(argv, "\x00") + "\x00"
		line := parsed.Line(row)
		if strings.Count(all, "\x00") != len(argv) || strings.Contains(line, "\x00") {
			return // a command cannot have that argument
		}
		if len(line) > 1<<16 {
			return
		}
		got, err := exec.Command("sh", "-c", `printf '%s\0' `+line).CombinedOutput()
		if err != nil || !bytes.Equal(got, []byte(all)) {
			t.Errorf("template %q, values %q: the shell makes %q of %q (%v), we %q", template, row.Columns, got, line, err, argv)
		}
	})
}

// FuzzQuote: a shell removes exactly the quotes that AppendQuoted adds.
func FuzzQuote(f *testing.F) {
	for _, s := range []string{"", "a", "a b", "'", "''", "a'b", "-n", "\n", "\xff", "\\", "!"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if strings.Contains(s, "\x00") || len(s) > 1<<16 {
			return
		}
		got, err := exec.Command("sh", "-c", "printf %s "+string(AppendQuoted(nil, s))).CombinedOutput()
		if err != nil || string(got) != s {
			t.Errorf("%q came back as %q, %v", s, got, err)
		}
	})
}
