package compat

import (
	"cmp"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"testing"
)

//go:embed releases.txt
var list string

// A release is a commit that users have.
type release struct{ commit, name string }

// allReleases returns the releases of releases.txt, the newest last.
func allReleases() (all []release) {
	for line := range strings.Lines(list) {
		if f := strings.Fields(line); len(f) == 2 && f[0] != "#" {
			all = append(all, release{f[0], f[1]})
		}
	}
	return all
}

// minCommitLength is the length of the shortest abbreviation that selects a release, as in Git's output.
const minCommitLength = 7

// selectReleases returns the releases that a value of FILCH_COMPAT selects, each of them once.
func selectReleases(all []release, selection string) (selected []release, err error) {
	if selection == "all" {
		return all, nil
	}
	for word := range strings.SplitSeq(cmp.Or(selection, "newest"), ",") {
		i := slices.IndexFunc(all, func(r release) bool { return len(word) >= minCommitLength && strings.HasPrefix(r.commit, word) })
		if word == "newest" {
			i = len(all) - 1
		}
		if i < 0 {
			return nil, fmt.Errorf("FILCH_COMPAT=%s: %q is not a commit in releases.txt", selection, word)
		}
		if !slices.Contains(selected, all[i]) {
			selected = append(selected, all[i])
		}
	}
	return selected, nil
}

// TestReleasesAreSelectedByCommit checks the values of FILCH_COMPAT. A mistyped value must not silently skip a release.
func TestReleasesAreSelectedByCommit(t *testing.T) {
	all := allReleases()
	first, newest := all[0], all[len(all)-1]
	for selection, want := range map[string][]release{
		"":                        {newest},
		"all":                     all,
		"f7fa2dc":                 {first},
		"newest," + first.commit:  {newest, first},
		"newest," + newest.commit: {newest},
		"f7":                      nil,
		"f7fa2dc,":                nil,
		"newest,0000000":          nil,
	} {
		got, err := selectReleases(all, selection)
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("FILCH_COMPAT=%s selects %v (%v), want %v", selection, got, err, want)
		}
	}
}
