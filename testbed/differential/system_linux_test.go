package differential

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSurveyWaitsForRemovalsOnNFS(t *testing.T) {
	const removed, leaked = ".nfs000000000000009400000009", ".nfs00000000000000950000000a"
	dir := t.TempDir()
	for _, name := range []string{removed, leaked, "source"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		removal := time.AfterFunc(stepPatience/2, func() {
			if err := os.Remove(filepath.Join(dir, removed)); err != nil {
				t.Error(err)
			}
		})
		defer removal.Stop()
		files, err := survey(dir)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := slices.Sorted(maps.Keys(files)), []string{leaked, "source"}; !slices.Equal(got, want) {
			t.Errorf("the survey lists %q, want %q", got, want)
		}
	})
}
