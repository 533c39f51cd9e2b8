package compat

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// shape notes the fields of a JSON value, each with the kind of its values; "" while it was null.
func shape(of map[string]string, path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		of[path] = "object"
		for k, inner := range v {
			shape(of, path+"."+k, inner)
		}
	case []any:
		of[path] = "list"
		for _, inner := range v {
			shape(of, path+"[]", inner)
		}
	case nil:
		of[path] += ""
	default:
		of[path] = fmt.Sprintf("%T", v)
	}
}

// lostFields are those that are gone or of another kind. Of a list that is empty now nothing can be said.
func lostFields(was, is map[string]string) (lost []string) {
	for _, path := range slices.Sorted(maps.Keys(was)) {
		if i := strings.LastIndex(path, "[]"); i >= 0 {
			if _, filled := is[path[:i+2]]; !filled {
				continue
			}
		}
		kind, there := is[path]
		if !there || kind != "" && was[path] != "" && kind != was[path] {
			lost = append(lost, fmt.Sprintf("%s (%s, now %q)", path, was[path], kind))
		}
	}
	return lost
}

// TestLostFieldsAreSeen: the comparison notices what a script would.
func TestLostFieldsAreSeen(t *testing.T) {
	read := func(text string) map[string]string {
		var v any
		if err := json.Unmarshal([]byte(text), &v); err != nil {
			t.Fatal(err)
		}
		of := make(map[string]string)
		shape(of, "", v)
		return of
	}
	was := `[{"a": 1, "b": null, "c": ["x"]}]`
	for now, lost := range map[string]int{
		was: 0, `[{"a": 2, "b": 3, "c": [], "d": 1}]`: 0, `[]`: 0,
		`[{"b": 1, "c": []}]`: 1, `[{"a": "1", "b": 1, "c": []}]`: 1, `[{"a": 1, "b": 1, "c": [1]}]`: 1, `{}`: 1,
	} {
		if got := lostFields(read(was), read(now)); len(got) != lost {
			t.Errorf("%s after %s: lost %q, want %d", now, was, got, lost)
		}
	}
}
