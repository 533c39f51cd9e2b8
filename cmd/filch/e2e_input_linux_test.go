//go:build system

package main

import (
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestExecCarriesItsInput: a command of filch exec --carry has its standard input wherever it runs, whatever it sees there of its home, and takes no more of it
// than it reads.
func TestExecCarriesItsInput(t *testing.T) {
	nodes := borrowCluster(t)
	dir := t.TempDir()
	large := make([]byte, 5_000_001)
	rand.Read(large)
	for name, text := range map[string]string{"list": "one\ntwo\nthree\n", "large": string(large), "a.c": "int main(void) { return 3; }"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, view := range []string{"machine", ""} {
		for _, on := range []string{"n0", "n1"} {
			for _, row := range []struct{ script, out string }{
				{`seq 5 | on wc -l`, "5\n"},
				{`printf 'no newline' | on cat`, "no newline"},
				{`on cat </dev/null; on cat <&-`, ""},
				{`while read f; do on echo $f; done <list`, "one\ntwo\nthree\n"},
				{`cat list | while read f; do on echo $f; done`, "one\ntwo\nthree\n"},
				{`cat list | { on 'read x; echo $x'; cat; }`, "one\ntwo\nthree\n"},
				{`{ on 'read x; echo $x'; cat; } <list`, "one\ntwo\nthree\n"},
				{`cat large | on cat | cmp - large; on cat <large | cmp - large`, ""},
				{`(cat a.c | on cc -x c -o prog -); ./prog; echo $?`, "3\n"},
				{`yes | on head -n1`, "y\n"},
				{`on 'for i in 1 2 3; do echo $i; echo $i >&2; done' >log 2>&1; cat log`, "1\n1\n2\n2\n3\n3\n"},
				{`{ on head -n1; on head -n1; cat; } <list`, "one\ntwo\nthree\n"},
				{`on 'cat /dev/stdin | wc -l; cat /dev/stdin | wc -l' <list`, "3\n3\n"},
				{`on yes | head -n2; on sh -c 'yes >&2' 2>&1 >/dev/null | head -n1`, "y\ny\ny\n"},
				{`seq 3 | on 'exec 3<&0 </dev/null; cat <&3; cat'`, "1\n2\n3\n"},
			} {
				if _, err := exec.LookPath("cc"); err != nil && strings.Contains(row.script, " cc ") {
					continue
				}
				self := filch(t)
				c := exec.CommandContext(t.Context(), "sh", "-c", `on() { "$SELF" exec --carry --on `+on+` "$@"; }; `+row.script)
				c.Env, c.Dir = self.Env, dir
				withoutNodeEnv(c, "SELF="+self.Path, "FILCH_SOCKET="+nodes[0].socket, "FILCH_VIEW="+view)
				if out, errs, _ := finish(t, c); out != row.out || errs != "" {
					t.Errorf("%s, FILCH_VIEW=%s: %s: %q, want %q\n%s", on, view, row.script, out, row.out, errs)
				}
			}
		}
	}
}

// TestExecReadsATerminalElsewhere, line by line, until its user ends the input.
func TestExecReadsATerminalElsewhere(t *testing.T) {
	nodes := borrowCluster(t)
	for _, on := range []string{"n0", "n1"} {
		c := withoutNodeEnv(filch(t, "exec", "--carry", "--on", on, "sh", "-c", "read x; read y; cat; echo $x+$y"), "FILCH_SOCKET="+nodes[0].socket)
		c.Dir = t.TempDir()
		term := onTerminal(t, c)
		term.press("one\ntwo\nthree\n")
		term.press("\x04")
		term.expect("three\r\none+two\r\n")
		if err := c.Wait(); err != nil {
			t.Errorf("%s: %v", on, err)
		}
	}
}

// TestExecShowsWhatItsCommandPrints while that runs: the command waits for an answer.
func TestExecShowsWhatItsCommandPrints(t *testing.T) {
	nodes := borrowCluster(t)
	for _, on := range []string{"n0", "n1"} {
		c := withoutNodeEnv(filch(t, "exec", "--carry", "--on", on, "sh", "-c", "printf 'your name? '; read x; echo hello $x >&2; read x; echo bye"), "FILCH_SOCKET="+nodes[0].socket)
		c.Dir = t.TempDir()
		term := onTerminal(t, c)
		term.expect("your name? ")
		term.press("ann\n")
		term.expect("hello ann\r\n")
		term.press("\n")
		term.expect("bye\r\n")
		if err := c.Wait(); err != nil {
			t.Errorf("%s: %v", on, err)
		}
	}
}

// TestALongDialogueArrivesWhole sends more through a dialogue than its node keeps, and ends with output that nobody waits for.
func TestALongDialogueArrivesWhole(t *testing.T) {
	var cases []prefixCase
	for _, node := range []string{"n0", "n1"} {
		cases = append(cases, prefixCase{`mkfifo in$$ out$$
			filch-carry --on ` + node + ` sh -c 'cat; seq 100000' <in$$ >out$$ & run=$!
			exec 5>in$$ 6<out$$
			echo hello >&5; read answer <&6
			seq 6000000 >&5 & exec 5>&-
			cmp - <(seq 6000000; seq 100000) <&6; echo $?; wait $run; echo $?`, "0\n0\n", ""})
	}
	checkPrefixCases(t, borrowCluster(t)[0], cases)
}
