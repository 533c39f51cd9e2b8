package filelist

import (
	"slices"
	"strings"
)

// A ruleIndex finds the rules that may match a path, so that a long list of patterns is not tried on every file. It holds
// each rule's position under one of the names that a matching path must contain. The zero ruleIndex is empty.
type ruleIndex struct {
	byName    map[string][]int
	wildcards []int // the rules that require no particular name
}

// add records a rule under the name that the fewest rules have so far.
func (x *ruleIndex) add(position int, rule *patternRule) {
	rarest := ""
	for _, part := range slices.Backward(rule.Parts) {
		isName := !strings.ContainsAny(part, `*?[\`)
		if isName && (rarest == "" || len(x.byName[part]) < len(x.byName[rarest])) {
			rarest = part
		}
	}
	if rarest == "" {
		x.wildcards = append(x.wildcards, position)
		return
	}
	if x.byName == nil {
		x.byName = make(map[string][]int)
	}
	x.byName[rarest] = append(x.byName[rarest], position)
}

// candidates returns the positions of the rules that may match a path with the given components, in ascending order.
func (x *ruleIndex) candidates(parts []string) []int {
	all := slices.Clone(x.wildcards)
	for _, part := range parts {
		all = append(all, x.byName[part]...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
