//go:build system

package parallel

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestEachShellReadsItsQuotes: each shell removes exactly the quotes that AppendQuoted adds for its syntax.
func TestEachShellReadsItsQuotes(t *testing.T) {
	const notUTF8 = "\xff\xfe"
	all := []string{"", "a b", "it's", "'", "''", `C:\new\table`, `x\y`, `tail\`, `a\\b`, `\'`, "$HOME", "a!b", "!!", `a\!b`, "a\nb", "\n", "*", "~", "=x", "%1",
		"-n", "\t", "\x01\x1b\x7f", "é名", notUTF8, "{a,b}", "^a^b", "@", ":", "`id`", "a,b:c%", `"q"`, "#", "(a)", strings.Repeat("x!", 3000)}
	for _, name := range []string{"sh", "dash", "bash", "zsh", "ksh", "mksh", "yash", "fish", "tcsh", "rc"} {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		values := all
		if name == "yash" || name == "rc" { // they stop there, however it is written
			values = slices.DeleteFunc(slices.Clone(all), func(v string) bool { return v == notUTF8 })
		}
		line := []byte("/usr/bin/printf '%s@@'")
		for _, v := range values {
			line = SyntaxOf(path).AppendQuoted(append(line, ' '), v)
		}
		c := exec.Command(path, "-c", string(line))
		c.Env = []string{"LC_ALL=C.UTF-8", "HOME=" + t.TempDir(), "PATH=/usr/bin:/bin"}
		out, err := c.CombinedOutput()
		if want := strings.Join(values, "@@") + "@@"; string(out) != want || err != nil {
			got := strings.Split(string(out), "@@")
			for i, v := range values {
				if i >= len(got) || got[i] != v {
					t.Errorf("%s: %q came back as %.200q, %v", name, v, got[i:min(len(got), i+1)], err)
					break
				}
			}
		}
	}
}
