package command

import "testing"

func TestAShownLineMeansTheSameToAShell(t *testing.T) {
	for want, body := range map[string]Body{
		`cc --std=c17 -o a.out größe.c`:  {Argv: []string{"cc", "--std=c17", "-o", "a.out", "größe.c"}},
		`python3 -c 'import time; x=1'`:  {Argv: []string{"python3", "-c", "import time; x=1"}},
		`rm 'a b' '' '*' "it's" '$HOME'`: {Argv: []string{"rm", "a b", "", "*", "it's", "$HOME"}},
		`echo a  b | wc`:                 {Line: "echo a  b | wc"},
	} {
		if got := body.ShownLine(); got != want {
			t.Errorf("%+v is shown as %s, want %s", body, got, want)
		}
	}
}
