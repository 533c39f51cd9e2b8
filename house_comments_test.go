package filch_test

import (
	"fmt"
	"go/ast"
	"iter"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// vagueActor matches the pronouns that hide the actor of a sentence: the reader has to guess its role.
var vagueActor = regexp.MustCompile(`(?i)\b(who|whom|whose|whoever|somebody|nobody|anybody|everybody)\b`)

// mostVague bounds the comment lines with a vague actor, for each 1,000 comment lines of a package. Every package may have fewVague.
const (
	mostVague = 10
	fewVague  = 2
)

// vaguePackages lists the packages that still exceed mostVague, with the number of lines that they may have. Numbers only fall.
var vaguePackages = map[string]int{
	"testbed/plant": 6,
}

// A vagueCount counts the comment lines of a package, and those with a vague actor.
type vagueCount struct {
	lines, vague int
	example      string // where one of them is
}

// exceeds reports whether the package has more of them than mostVague allows.
func (n vagueCount) exceeds() bool { return n.vague > fewVague && n.vague*1000 > mostVague*n.lines }

func countVague(h *house) map[string]vagueCount {
	counts := make(map[string]vagueCount) // by folder
	for _, s := range h.sources {
		n := counts[s.dir]
		for comment, line := range commentLines(s) {
			n.lines++
			if vagueActor.MatchString(line) {
				n.vague++
				n.example = s.at(comment)
			}
		}
		counts[s.dir] = n
	}
	return counts
}

// commentLines yields every line of the file's comments, those behind code included, without directives.
func commentLines(s *source) iter.Seq2[*ast.Comment, string] {
	return func(yield func(*ast.Comment, string) bool) {
		for _, group := range s.file.Comments {
			for _, c := range group.List {
				if strings.HasPrefix(c.Text, "//go:") {
					continue
				}
				for line := range strings.Lines(c.Text) {
					if !yield(c, line) {
						return
					}
				}
			}
		}
	}
}

// checkActors wants comments that name the actor by its role: the home, the holder, the caller.
func checkActors(h *house) (complaints []string) {
	counts := countVague(h)
	for _, folder := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[folder]; n.exceeds() && n.vague > vaguePackages[folder] {
			complaints = append(complaints, fmt.Sprintf("%s: %d of %d comment lines hide the actor, such as %s: name its role in place of who or nobody", folder, n.vague, n.lines, n.example))
		}
	}
	return complaints
}

// outdatedVague returns the entries of vaguePackages that no package needs any more.
func outdatedVague(h *house) (complaints []string) {
	counts := countVague(h)
	for _, folder := range slices.Sorted(maps.Keys(vaguePackages)) {
		if !counts[folder].exceeds() {
			complaints = append(complaints, folder+": its comments name the actor now: take it off the list vaguePackages")
		}
	}
	return complaints
}

// TestVaguePackagesOnlyShrink keeps clean packages off the list. Only CI asks for that, so that changes that clean packages at the
// same time need not edit the same lines.
func TestVaguePackagesOnlyShrink(t *testing.T) {
	if os.Getenv("CI") == "" {
		t.Skip("only with CI=true")
	}
	h, err := readHouse(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, complaint := range outdatedVague(h) {
		t.Error(complaint)
	}
}

// TestVaguePackagesHaveALimit plants packages with more, and with fewer, vague lines than the list allows.
func TestVaguePackagesHaveALimit(t *testing.T) {
	was := vaguePackages
	t.Cleanup(func() { vaguePackages = was })
	vaguePackages = map[string]int{"exec": 4}
	for vague, want := range []struct{ over, outdated int }{{0, 1}, {0, 1}, {0, 1}, {0, 0}, {0, 0}, {1, 0}} {
		h := build(t, one("exec/a.go", "package exec\n"+strings.Repeat("// Who.\n", vague)+"// The caller.\n"))
		if over, outdated := checkActors(h), outdatedVague(h); len(over) != want.over || len(outdated) != want.outdated {
			t.Errorf("%d vague lines where 4 are allowed: complaints %q and %q", vague, over, outdated)
		}
	}
}
