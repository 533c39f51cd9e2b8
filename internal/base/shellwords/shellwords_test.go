package shellwords_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/base/shellwords"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func TestWordsAreFoundWhereverTheyStand(t *testing.T) {
	for text, want := range map[string]string{
		`gzip -c <'a b' >>out 2>log # c`:    `{[["gzip" "-c"]] ["a b"] ["out" "log"]}`,
		`A=x\ y cat "$HOME/\"\n" $(ls d)/e`: `{[["cat" "$HOME/\"\\n" "$/e"] ["ls" "d"]] ["x y"] []}`,
		`for f in a b; do wc "$f"; done`:    `{[["wc" "$f"]] ["a" "b"] []}`,
		`env bash -ec 'a | b >c'`:           `{[["env" "bash" "-ec" "a | b >c"] ["a"] ["b"]] [] ["c"]}`,
		"cat 'caf\xe9 é'":                   `{[["cat" "caf\xe9 é"]] [] []}`,
		"# fish\necho (cat 'a'); and b":     `{[["echo"] ["cat" "a"] ["and" "b"]] [] []}`,
	} {
		if got := fmt.Sprintf("%q", shellwords.Parse(text)); got != want {
			t.Errorf("%s has the words %s, want %s", text, got, want)
		}
	}
}

// FuzzParse checks that any text can be parsed, and that any bytes survive as a quoted word.
func FuzzParse(f *testing.F) {
	f.Add(`a 'b c' "d\"e" f\ g;h|i`)
	f.Add("sh -c \\\r\n\x00\xff\\\n")
	f.Fuzz(func(t *testing.T, text string) {
		shellwords.Parse(text)
		quoted := "cat '" + strings.ReplaceAll(text, "'", `'\''`) + "' >out"
		if got := shellwords.Parse(quoted); !slices.Equal(got.Inputs(), []string{"cat", text}) || !slices.Equal(got.Outputs, []string{"out"}) {
			t.Errorf("%q has the words %q", quoted, got)
		}
	})
}

func TestFragmentsFindPathsInOtherLanguagesButNotInURLs(t *testing.T) {
	var got []string
	for _, fragment := range shellwords.Fragments(`py -c "open('/a')" --in=/b,tls://me@host:1/c?d=/e,sqlite:///f ${G:-/h}`) {
		got = append(got, fragment)
	}
	if want := "py -c open /a --in /b tls sqlite ///f G -/h"; strings.Join(got, " ") != want {
		t.Errorf("the fragments are %q, want %s", got, want)
	}
}

func FuzzFragments(f *testing.F) {
	f.Add("a://b:c ://")
	f.Fuzz(func(t *testing.T, text string) {
		for start, fragment := range shellwords.Fragments(text) {
			if fragment == "" || !strings.HasPrefix(text[start:], fragment) {
				t.Errorf("%q does not have %q at offset %d", text, fragment, start)
			}
		}
	})
}
