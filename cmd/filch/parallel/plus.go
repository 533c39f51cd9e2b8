package parallel

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// plusReplacementDefs returns the replacement strings of --plus. GNU parallel's manual defines them as Perl expressions, and these
// functions give the same results without Perl.
func plusReplacementDefs() []replacementDef {
	return slices.Concat([]replacementDef{
		fixedReplacementDef("{+/}", replacement{transform: groupExtractor(`^(.*)/[^/]*$`)}),
		fixedReplacementDef("{+.}", replacement{transform: groupExtractor(`^.*\.(.*)$`)}),
		fixedReplacementDef("{+..}", replacement{transform: groupExtractor(`^.*\.([^/.]+\.[^/.]+)$`)}),
		fixedReplacementDef("{+...}", replacement{transform: groupExtractor(`^.*\.([^/.]+\.[^/.]+\.[^/.]+)$`)}),
		fixedReplacementDef("{..}", replacement{transform: matchRemover(twoExtensions)}),
		fixedReplacementDef("{...}", replacement{transform: matchRemover(threeExtensions)}),
		fixedReplacementDef("{/..}", replacement{transform: func(v string) string { return matchRemover(twoExtensions)(baseName(v)) }}),
		fixedReplacementDef("{/...}", replacement{transform: func(v string) string { return matchRemover(threeExtensions)(baseName(v)) }}),
		fixedReplacementDef("{##}", replacement{kind: kindTotal}),
		fixedReplacementDef("{0#}", replacement{kind: kindSeq, zeroPadded: true}),
		fixedReplacementDef("{00#}", replacement{kind: kindSeq, zeroPadded: true}),
		fixedReplacementDef("{0%}", replacement{kind: kindSlot, zeroPadded: true}),
		fixedReplacementDef("{00%}", replacement{kind: kindSlot, zeroPadded: true}),
		fixedReplacementDef("{choose_k}", replacement{skipsRow: isNotAscending}),
		fixedReplacementDef("{uniq}", replacement{skipsRow: hasDuplicates}),
		fixedReplacementDef("{slot}", replacement{kind: kindShellText, code: "${PARALLEL_JOBSLOT}"}),
		fixedReplacementDef("{host}", replacement{kind: kindShellText, code: "${PARALLEL_SSHHOST}"}),
		fixedReplacementDef("{sshlogin}", replacement{kind: kindShellText, code: "${PARALLEL_SSHLOGIN}"}),
		fixedReplacementDef("{hgrp}", replacement{kind: kindShellText, code: "${PARALLEL_HOSTGROUPS}"}),
		fixedReplacementDef("{agrp}", replacement{kind: kindShellText, code: "${PARALLEL_ARGHOSTGROUPS}"}),
	}, bashExpansionDefs())
}

const (
	twoExtensions   = `\.[^/.]+\.[^/.]+$`
	threeExtensions = `\.[^/.]+\.[^/.]+\.[^/.]+$`
)

// groupExtractor returns a function that returns the first group of pattern in a value, or "" if the value does not
// match.
func groupExtractor(pattern string) func(string) string {
	re := regexp.MustCompile(pattern)
	return func(v string) string {
		if m := re.FindStringSubmatch(v); m != nil {
			return m[1]
		}
		return ""
	}
}

// matchRemover returns a function that removes the match of a pattern.
func matchRemover(pattern string) func(string) string {
	re := regexp.MustCompile(pattern)
	return func(v string) string {
		if m := re.FindStringIndex(v); m != nil {
			return v[:m[0]] + v[m[1]:]
		}
		return v
	}
}

// hasDuplicates reports whether two columns are equal.
func hasDuplicates(columns []string) bool {
	sorted := slices.Sorted(slices.Values(columns))
	return len(slices.Compact(sorted)) < len(columns)
}

// isNotAscending reports whether the columns are not in strictly ascending order. {choose_k} skips such rows, so that
// each combination runs only once.
func isNotAscending(columns []string) bool {
	for i := 1; i < len(columns); i++ {
		if columns[i-1] >= columns[i] {
			return true
		}
	}
	return false
}

// bashExpansionDefs returns the replacement strings of --plus that imitate bash's parameter expansion.
func bashExpansionDefs() (tags []replacementDef) {
	add := func(text string, meaning func(groups []string) (func(string) string, error)) {
		t, err := replacementDef{text: text, toReplacement: func(groups []string) (replacement, error) {
			of, err := meaning(groups)
			if err != nil {
				err = fmt.Errorf("%s: %q is not a valid regular expression (filch uses RE2 syntax): %w", text, groups[0], err)
			}
			return replacement{transform: of}, err
		}}.compilePattern()
		if err != nil {
			panic(err) // cannot happen, because the patterns below are constant
		}
		tags = append(tags, t)
	}
	add(`{:-([^}]+?)}`, func(g []string) (func(string) string, error) {
		return func(v string) string {
			if v == "" || v == "0" { // Perl treats both as false
				return g[0]
			}
			return v
		}, nil
	})
	add(`{:(\d+?)}`, func(g []string) (func(string) string, error) {
		from, err := strconv.Atoi(g[0])
		return func(v string) string { return v[min(from, len(v)):] }, err
	})
	add(`{:(\d+?):(\d+?)}`, func(g []string) (func(string) string, error) {
		from, err := strconv.Atoi(g[0])
		n, err2 := strconv.Atoi(g[1])
		if err == nil {
			err = err2
		}
		return func(v string) string {
			v = v[min(from, len(v)):]
			return v[:min(n, len(v))]
		}, err
	})
	for text, pattern := range map[string]string{
		`{#([^#}][^}]*?)}`: `^(?U:%s)(.*)`, `{##([^#}][^}]*?)}`: `^(?:%s)(.*)`,
		`{%([^}]+?)}`: `(.*)(?U:%s)$`, `{%%([^}]+?)}`: `(.*?)(?:%s)$`,
	} {
		add(text, func(g []string) (func(string) string, error) {
			re, err := regexp.Compile(fmt.Sprintf(pattern, g[0]))
			return func(v string) string { return replaceFirst(re, v, "${1}") }, err
		})
	}
	add(`{/([^#%}/]+?)/([^}]*?)}`, func(g []string) (func(string) string, error) {
		re, err := regexp.Compile(g[0])
		return func(v string) string { return replaceFirst(re, v, strings.ReplaceAll(g[1], "$", "$$")) }, err
	})
	for text, pattern := range map[string]string{`{//([^}]+?)/([^}]*?)}`: `%s`, `{/#([^}]+?)/([^}]*?)}`: `^%s`, `{/%([^}]+?)/([^}]*?)}`: `%s$`} {
		add(text, func(g []string) (func(string) string, error) {
			re, err := regexp.Compile(fmt.Sprintf(pattern, g[0]))
			return func(v string) string { return re.ReplaceAllLiteralString(v, g[1]) }, err
		})
	}
	for text, change := range map[string]func(string) string{`^`: strings.ToUpper, `,`: strings.ToLower} {
		add(`{`+text+`([^}]+?)}`, func(g []string) (func(string) string, error) {
			re, err := regexp.Compile("^(?:" + g[0] + ")")
			return func(v string) string { return re.ReplaceAllStringFunc(v, change) }, err
		})
		add(`{`+text+text+`([^}]+?)}`, func(g []string) (func(string) string, error) {
			re, err := regexp.Compile(g[0])
			return func(v string) string { return re.ReplaceAllStringFunc(v, change) }, err
		})
	}
	return tags
}

// replaceFirst replaces the first match of re in v. The replacement with may refer to the first group as ${1}.
func replaceFirst(re *regexp.Regexp, v, with string) string {
	m := re.FindStringSubmatchIndex(v)
	if m == nil {
		return v
	}
	return v[:m[0]] + string(re.ExpandString(nil, with, v, m)) + v[m[1]:]
}
