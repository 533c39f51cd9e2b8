package filelist

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestAPathMeetsFewOfManyPatterns(t *testing.T) {
	for _, form := range []string{"!t/%d.txt", "!%d.txt", "!t/%d.txt/cache", "!t/%d.txt/*.o"} {
		patterns := []string{"t/**"}
		for i := range 5000 {
			patterns = append(patterns, fmt.Sprintf(form, i))
		}
		selection, err := NewSelection("", "project", patterns)
		if err != nil {
			t.Fatal(err)
		}
		if n := len(selection.index.candidates(SplitPath("project/t/77.txt/cache"))); n > 5 {
			t.Errorf("a path meets %d of the patterns %q", n, form)
		}
	}
}

func TestTheIndexOmitsNoRuleThatMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(names ...string) (parts []string) {
		for range 1 + random.IntN(4) {
			parts = append(parts, names[random.IntN(len(names))])
		}
		return parts
	}
	for range 200 {
		var patterns []string
		for range 20 {
			pattern := strings.Join(draw("a", "b", "c", "*", "**", "[ab]", `\a`, `\*`), "/")
			patterns = append(patterns, []string{"", "!"}[random.IntN(2)]+pattern)
		}
		selection, err := NewSelection("", "", patterns)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			parts := draw("a", "b", "c", "*")
			candidates := selection.index.candidates(parts)
			for i, rule := range selection.rules {
				if matchesPath(rule.Parts, parts) && !slices.Contains(candidates, i) {
					t.Fatalf("the candidates for %q omit the rule %q", parts, rule.Parts)
				}
			}
			for _, i := range candidates {
				if i >= len(selection.rules) {
					t.Fatalf("the index of %q has a rule that was dropped", patterns)
				}
			}
		}
	}
}
