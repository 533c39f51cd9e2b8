//go:build system

package sandbox

import (
	"fmt"
	"slices"
	"testing"
)

// TestANodeRetainsOnlyTheLatestIdleViews stands for a user who submits hundreds of jobs, each of which has its own view.
func TestANodeRetainsOnlyTheLatestIdleViews(t *testing.T) {
	s := newSeeing(t, t.TempDir(), nil)
	var views []*machineView
	for i := range 3 * maxIdleViews {
		at := Place{Home: fmt.Sprint("home", i)}
		c, err := s.acquireView(at, nil)
		if err != nil {
			t.Fatal(err)
		}
		if views = append(views, c); i == 0 {
			defer s.releaseView(c, at) // the first view stays in use
		} else {
			s.releaseView(c, at)
		}
	}
	s.mu.Lock()
	retained := slices.DeleteFunc(slices.Clone(s.views), func(c *machineView) bool { return c.retired })
	s.mu.Unlock()
	if !slices.Equal(retained, slices.Concat(views[:1], views[2*maxIdleViews:])) {
		t.Errorf("%d views are retained, want the one in use and the latest %d", len(retained), maxIdleViews)
	}
}
