package jobfile

import (
	"fmt"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

const sky = `name = "sky"
retries = 2

[[task]]
run   = "mosaic *.stack"
after = ["stack"]
mem   = "2G"

[[task]]
id    = "stack"
run   = ["stack", "{}.fits"]
along = "fetch"

[[task]]
id   = "fetch"
run  = """
fetch-plate {}
[[task]]
run = 1"""
each = ["m31", "m42"]
`

// TestGroupsComeBehindThoseThatTheyWaitFor, whatever their order in the file, its line ends and its mark.
func TestGroupsComeBehindThoseThatTheyWaitFor(t *testing.T) {
	for name, text := range map[string]string{"plain": sky, "CRLF and BOM": "\ufeff" + strings.ReplaceAll(sky, "\n", "\r\n")} {
		f, err := Parse("sky.toml", []byte(text))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		got := fmt.Sprint(f.Name, f.Flags)
		for i, g := range f.Groups {
			got += fmt.Sprintf("\n%s %s %q %v %q %v after %v along %v", f.Where(i, ""), g.ID, g.Run[len(g.Run)-1][:3], g.Words, g.Each, g.Flags, g.After, g.Along)
		}
		const want = `sky[{retries [2]}]
sky.toml:14 fetch "fet" false ["m31" "m42"] [] after [] along []
sky.toml:9 stack "{}." true ["m31" "m42"] [] after [] along [0]
sky.toml:4  "mos" false [] [{mem [2G]}] after [1] along []`
		if got != want {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

// TestWhatIsWrongInAJobFileIsNamedWithItsLine, and what to do about it.
func TestWhatIsWrongInAJobFileIsNamedWithItsLine(t *testing.T) {
	const a = "[[task]]\nid = 'a'\nrun = 'x {}'\neach = ['1', '2']\n\n"
	for text, want := range map[string]string{
		"":                                 `f: the file has no tasks: begin each group of tasks with the line [[task]]`,
		"task = 1":                         `f: the file has no tasks: begin each group of tasks with the line [[task]]`,
		"[[task]]\nrun = x":                `f:2: `,
		"[[task]]":                         `f:1: this [[task]] has no run key: add run = "COMMAND"`,
		"[[task]]\nid = 'a'\nrnu = 'x'":    `f:1: this [[task]] has no run key, only id, rnu: add run = "COMMAND"`,
		"name = 'x'\n[[tasks]]\nrun = 'x'": `f:2: tasks: the file has no tasks: begin each group of tasks with the line [[task]]`,
		"[task]\nrun = 'x'":                `f: task: the file has no tasks: begin each group of tasks with the line [[task]]`,
		a + a:                              `f:7: id: a: each group's id must be a unique, non-empty string in quotes`,
		"[[task]]\nrun = 'x'\n# after\nafter = ['b']":                  `f:4: after: no group has the id "b": the file defines no ids`,
		a + "[[task]]\nrun = 'x'\nafter = 'b'":                         `f:8: after: no group has the id "b": the ids are a`,
		a + "[[task]]\nrun = 'x'\nalong = 'a'\neach = ['1', '2', '3']": `f:6: along: this group has 3 tasks and a has 2: the key "along" pairs tasks by number, so both groups need the same number of tasks`,
		"[[task]]\nid = 'a'\nrun = 'x'\nafter = 'b'\n[[task]]\nid = 'b'\nrun = 'x'\nafter = 'c'\n[[task]]\nid = 'c'\nrun = 'x'\nalong = 'b'": `f:5: these groups wait for each other, so none of them can start: b waits for c waits for b`,
		"[[task]]\nrun = 'x'\narray = '9-1'":                 `f:3: array: "9-1" is not a range of numbers: write a range such as "1-1000"`,
		"[[task]]\nrun = 'x'\narray = '1-9'\nlines-of = 'x'": `f:1: this [[task]] can have only one of the keys each, array and lines-of`,
		"[[task]]\nrun = 'x'\neach = []":                     `f:3: each: the list is empty, so there is nothing to run`,
		"at = 2026-01-01T00:00:00Z\n[[task]]\nrun = 'x'":     `f:1: at: a date or time must be written in quotes`,
		"[env]\nA = 1\n[[task]]\nrun = 'x'":                  `f:1: env: the value must be a string, a number, true, false, or a list of these`,
	} {
		_, err := Parse("f", []byte(text))
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
	}
}

func TestDeepNestingIsRefusedOutsideStrings(t *testing.T) {
	deep := strings.Repeat("[", 100)
	for value, wantErr := range map[string]bool{
		deep:                                     true,
		strings.Repeat("{a=", 100):               true,
		"{" + strings.Repeat("a.", 100) + "a=1}": true,
		`['\', """a"""", ` + deep:                true,
		`"\"` + deep + `" # ` + deep:             false,
		"'''it's\n" + deep + "'''":               false,
	} {
		_, err := Parse("f", []byte("[[task]]\nrun = "+value))
		if (err != nil) != wantErr || wantErr && !strings.HasPrefix(err.Error(), "f:2: lists or keys are nested") {
			t.Errorf("%.30s: the error is %v", value, err)
		}
	}
}
