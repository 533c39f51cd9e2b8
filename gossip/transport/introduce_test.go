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
	a.noteReceivedList(listOf(60), false)
	if !a.isSuppressed(alive(59)) {
		t.Error("the dozens of new members of a list are repeated")
	}
	refutation := alive(59)
	if refutation.Incarnation++; a.isSuppressed(refutation) {
		t.Error("a later announcement of such a member is not repeated")
	}
}
