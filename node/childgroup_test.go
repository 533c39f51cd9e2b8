package node

import (
	"context"
	"errors"
	"testing"
)

// nestedGroups returns a group for ctx, and two more that are each nested in the one before.
func nestedGroups(ctx context.Context) (groups [3]*childGroup) {
	groups[0] = newChildGroup(ctx, nil)
	for level := 1; level < len(groups); level++ {
		groups[level] = &childGroup{outer: groups[level-1], outermost: groups[0]}
	}
	return groups
}

// TestAFailureCancelsOnlyTheGroupsBelowIt, whether or not they have created their contexts before.
func TestAFailureCancelsOnlyTheGroupsBelowIt(t *testing.T) {
	for _, isWatched := range []bool{false, true} {
		for failed := range 3 {
			groups := nestedGroups(t.Context())
			if isWatched {
				groups[2].Done()
			}
			groups[failed].fail(new(untypedFuture))
			for level := 2; level >= 0; level-- {
				err, cause := groups[level].Err(), context.Cause(groups[level])
				if (err != nil) != (level >= failed) || cause != err {
					t.Errorf("watched %v: after a failure at level %d, level %d has %v with the cause %v", isWatched, failed, level, err, cause)
				}
				if err != nil {
					<-groups[level].Done()
				}
			}
		}
	}
}

func TestANestedGroupEndsWithItsCallAndWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	groups := nestedGroups(ctx)
	groups[2].end(true)
	if groups[2].Err() == nil || groups[1].Err() != nil {
		t.Errorf("the group that has ended has %v, and its outer group %v", groups[2].Err(), groups[1].Err())
	}
	<-groups[2].Done()

	groups, reason := nestedGroups(ctx), errors.New("reason")
	cancel(reason)
	if cause := context.Cause(groups[2]); cause != reason {
		t.Errorf("the cause is %v", cause)
	}
	<-groups[2].Done()
}
