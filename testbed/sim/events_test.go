package sim

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/steal/core"
)

// TestEveryEventIsSimulated fails if the scheduler has an event that no world with seeded faults sends to it.
func TestEveryEventIsSimulated(t *testing.T) {
	skipInQuickRun(t)
	t.Parallel()
	missing := declaredEvents(t)
	if !missing["Tick"] {
		t.Fatal("the source has no method Tick.event; if the marker method was renamed, update declaredEvents")
	}
	// The first seeds send the rarest events, so the search usually ends early.
	seeds := []uint64{18, 10, 6, 4, 2}
	for seed := range uint64(100) {
		seeds = append(seeds, seed+1)
	}
	for _, seed := range seeds {
		if len(missing) == 0 {
			break
		}
		var counts trustCounts
		if playTrust(seed, &counts) == "" && counts.remoteStartsWithList > 0 {
			delete(missing, "Trust")
		}
		worlds := []*world{newRunsWorld(seed, false, false), newWorld(seed, false)}
		for _, theme := range themes {
			worlds = append(worlds, newWorld(seed, false, theme...))
		}
		for _, w := range worlds {
			w.onStep = func(ev core.Event) { delete(missing, reflect.TypeOf(ev).Name()) }
			w.advance(faultWindow)
		}
	}
	if len(missing) > 0 {
		t.Errorf("no world sends the events %v; add them to a theme", slices.Sorted(maps.Keys(missing)))
	}
}

// declaredEvents returns the names of the types below the directory steal that have the marker method of core.Event.
func declaredEvents(t *testing.T) map[string]bool {
	names := make(map[string]bool)
	err := filepath.WalkDir("../../steal", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declaration := range file.Decls {
			if function, ok := declaration.(*ast.FuncDecl); ok && isEventMarker(function) {
				names[types.ExprString(function.Recv.List[0].Type)] = true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func isEventMarker(function *ast.FuncDecl) bool {
	return function.Recv != nil && function.Name.Name == "event" && types.ExprString(function.Type) == "func()"
}
