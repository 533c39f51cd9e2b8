package parallel

import (
	"reflect"
	"strings"
	"testing"
)

func TestWords(t *testing.T) {
	row := Row{Seq: 7, Slot: 2, Columns: []string{"a b", "c/d.e"}}
	for _, c := range []struct {
		template string
		want     []string // nil: needs a shell
	}{
		{"echo {}", []string{"echo", "a b", "c/d.e"}},
		{"echo x{}y", []string{"echo", "xa b", "c/d.ey"}},
		{"echo {1}{2}", []string{"echo", "a bc/d.e"}},
		{"echo {2.}-{2/} {#}/{%}", []string{"echo", "c/d-d.e", "7/2"}},
		{"echo {3} x{3} {3}{4} '' {3}''", []string{"echo", "x", "", ""}},
		{`grep "a b" 'c"d'e {1}`, []string{"grep", "a b", `c"de`, "a b"}},
		{`echo \$5 a\ b \\ {1}`, []string{"echo", "$5", "a b", `\`, "a b"}},
		{"echo a=b é {1}", []string{"echo", "a=b", "é", "a b"}},
		{" \techo\t  {1} ", []string{"echo", "a b"}},
		{`echo \`, []string{"echo", " a b", "c/d.e"}}, // " {}" is added after it
		{"/bin/x {1}", []string{"/bin/x", "a b"}},
		{"X={1} cd", []string{"X=a b", "cd"}}, // they are words, whatever they do in a shell
		{"'' {1}", []string{"", "a b"}},

		{"echo {} | cat", nil},
		{"echo {} > x", nil},
		{"echo $HOME {}", nil},
		{"echo `id` {}", nil},
		{`echo "$HOME" {}`, nil},
		{`echo "a\b" {}`, nil},
		{"echo '{}'", nil},
		{`echo "{}"`, nil},
		{`echo \{}`, nil},
		{"echo ~ {}", nil},
		{"echo * {}", nil},
		{"echo # {}", nil},
		{"echo {}; x", nil},
		{"echo {} &", nil},
		{"echo {}\ncat", nil},
		{"echo {a,b} {}", nil},
		{"! x {}", nil},
		{"{} x", nil},
		{"echo 'unbalanced {}", nil},
	} {
		template, err := ParseTemplate([]string{c.template}, Style{})
		if err != nil {
			t.Fatal(err)
		}
		if got := template.Words(row); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%q: got %q, want %q", c.template, got, c.want)
		}
	}
}

func TestProgram(t *testing.T) {
	for template, want := range map[string]string{
		"f {}": "f", "cd {}": "cd", "f {} | g": "", "X={} f": "", "'' {}": "", "{} x": "", "'a b' {}": "a b",
	} {
		parsed, err := ParseTemplate([]string{template}, Style{})
		if err != nil {
			t.Fatal(err)
		}
		if got := parsed.Program(); got != want {
			t.Errorf("%q: got %q, want %q", template, got, want)
		}
	}
}

func TestPerlIsRefused(t *testing.T) {
	if _, err := ParseTemplate([]string{"echo", "{= s/a/b/ =}"}, Style{}); err != ErrPerl {
		t.Errorf("got %v", err)
	}
}

func TestSplitAgain(t *testing.T) {
	for command, want := range map[string]string{
		"sh|-c|exit 1":             "exit 1",
		"awk|{print $1}|{}":        "{print $1}",
		"cut|-d| |-f1":             " ",
		"cp|{}|new files/{}":       "new files/{}",
		"printf|%s %s\\n|{1}|{2}":  "%s %s\\n",
		"ssh|{}|cd /x && make":     "cd /x && make",
		"echo|a  b":                "a  b",
		"/usr/bin/env|bash|-c|a b": "a b",
		// These are intended.
		"exit 1":                     "",
		"gzip -9 {}|-k -v":           "",
		"convert|{}|-resize 50%|{}x": "",
		"echo|a b":                   "",
		"ssh|{}|uname -a":            "",
		"sort|{}|> {}.sorted":        "",
		"cat|{}|| wc -l":             "",
		"sh|-c|'exit 1'":             "",
		"sh|-c|\"echo {}\"":          "",
		"touch|a\\ b":                "",
		"gzip|{}":                    "",
		"":                           "",
	} {
		words := strings.Split(command, "|")
		if strings.Contains(command, "||") { // an operator
			words = []string{"cat", "{}", "| wc -l"}
		}
		if got := SplitAgain(words); got != want {
			t.Errorf("%q: got %q, want %q", words, got, want)
		}
	}
}

// TestUnknownColumn: with names of columns, {name} of another one is an error that tells them, and text in braces stays text.
func TestUnknownColumn(t *testing.T) {
	l, err := NewLanguage(Replacements{Names: []string{"id", "host name"}, Strict: true})
	if err != nil {
		t.Fatal(err)
	}
	for text, known := range map[string]bool{
		"{id}{id.} {host name/} {1} {}": true, "x{name}.txt": false, "{name.}": false, "{name/.}": false, "{Host Name}": false,
		"awk '{print}' {id}": true, "awk '{print NR}'": true, "echo ${id}x ${name} @{u} %{http_code} {a,b} {1..3} { name} {}": true, "{ cd x; }": true,
	} {
		if _, err := ParseTemplate([]string{"echo", text}, Style{Language: l}); (err == nil) != known || err != nil && !strings.Contains(err.Error(), `"id" "host name"`) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
