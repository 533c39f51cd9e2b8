package transport

import (
	"fmt"
	"testing"
)

func TestOnlyAFewNewMembersOfAListAreRepeated(t *testing.T) {
	alive := func(i int) Passing { return Passing{Kind: Alive, Node: fmt.Sprint("n", i), Incarnation: 1} }
	listOf := func(members int) (list []Passing) {
		for i := range members {
			list = append(list, alive(i))
		}
		return list
	}
	var a announcements
	a.noteReceivedList(listOf(20), true)
	a.noteReceivedList(listOf(23), true)
	if a.isSuppressed(alive(22)) {
		t.Error("the three new members of a list are not repeated")
	}
	merging := listOf(60)
	merging[3].Incarnation++ // a known member has refuted a suspicion
	a.noteReceivedList(merging, false)
	if a.isSuppressed(merging[3]) {
		t.Error("a refutation in a list with many new members is not repeated")
	}
	if !a.isSuppressed(alive(59)) {
		t.Error("the dozens of new members of a list are repeated")
	}
	refutation := alive(59)
	if refutation.Incarnation++; a.isSuppressed(refutation) {
		t.Error("a later announcement of such a member is not repeated")
	}
}
