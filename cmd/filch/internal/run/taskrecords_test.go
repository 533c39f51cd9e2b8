package run

import (
	"reflect"
	"testing"
)

// FuzzTaskRecord checks that a record survives its line, and that no part of that line passes for a record.
func FuzzTaskRecord(f *testing.F) {
	f.Add("--pipe", "/a\tb\n\xff", "--on n2")
	f.Fuzz(func(t *testing.T, obstacle, dir, flag string) {
		parseRecord(dir)
		want := &taskRecord{obstacle: obstacle, runDir: "/", dir: dir, flags: []string{"--env " + flag}}
		line := want.line("hash")
		if hash, got := parseRecord(line); hash != "hash" || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q is read as %q, %+v", line, hash, got)
		}
		for end := range len(line) - 1 {
			if _, got := parseRecord(line[:end]); got != nil {
				t.Fatalf("the truncated line %q is read as %+v", line[:end], got)
			}
		}
	})
}
