package parallel

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// plusTags are the replacement strings of --plus. GNU parallel's manual defines them by expressions in Perl; these functions do
// the same without it.
func plusTags() []tag {
	return slices.Concat([]tag{
		fixed("{+/}", replacement{of: found(`^(.*)/[^/]*$`)}),
		fixed("{+.}", replacement{of: found(`^.*\.(.*)$`)}),
		fixed("{+..}", replacement{of: found(`^.*\.([^/.]+\.[^/.]+)$`)}),
		fixed("{+...}", replacement{of: found(`^.*\.([^/.]+\.[^/.]+\.[^/.]+)$`)}),
		fixed("{..}", replacement{of: cut(twoExtensions)}),
		fixed("{...}", replacement{of: cut(threeExtensions)}),
		fixed("{/..}", replacement{of: func(v string) string { return cut(twoExtensions)(baseName(v)) }}),
		fixed("{/...}", replacement{of: func(v string) string { return cut(threeExtensions)(baseName(v)) }}),
		fixed("{##}", replacement{kind: aTotal}),
		fixed("{0#}", replacement{kind: aSeq, padded: true}),
		fixed("{00#}", replacement{kind: aSeq, padded: true}),
		fixed("{0%}", replacement{kind: aSlot, padded: true}),
		fixed("{00%}", replacement{kind: aSlot, padded: true}),
		fixed("{choose_k}", replacement{skip: isNoChoice}),
		fixed("{uniq}", replacement{skip: hasTwins}),
		fixed("{slot}", replacement{kind: aText, code: "${PARALLEL_JOBSLOT}"}),
		fixed("{host}", replacement{kind: aText, code: "${PARALLEL_SSHHOST}"}),
		fixed("{sshlogin}", replacement{kind: aText, code: "${PARALLEL_SSHLOGIN}"}),
		fixed("{hgrp}", replacement{kind: aText, code: "${PARALLEL_HOSTGROUPS}"}),
		fixed("{agrp}", replacement{kind: aText, code: "${PARALLEL_ARGHOSTGROUPS}"}),
	}, expansions())
}

const (
	twoExtensions   = `\.[^/.]+\.[^/.]+$`
	threeExtensions = `\.[^/.]+\.[^/.]+\.[^/.]+$`
)

// found returns a function that returns the first group of a pattern in a value; "" if the value does not match.
func found(pattern string) func(string) string {
	re := regexp.MustCompile(pattern)
	return func(v string) string {
		if m := re.FindStringSubmatch(v); m != nil {
			return m[1]
		}
		return ""
	}
}

// cut returns a function that removes the match of a pattern.
func cut(pattern string) func(string) string {
	re := regexp.MustCompile(pattern)
	return func(v string) string {
		if m := re.FindStringIndex(v); m != nil {
			return v[:m[0]] + v[m[1]:]
		}
		return v
	}
}

// hasTwins reports whether two columns are equal.
func hasTwins(columns []string) bool {
	sorted := slices.Sorted(slices.Values(columns))
	return len(slices.Compact(sorted)) < len(columns)
}

// isNoChoice reports whether columns are not in order, as those of each choice are that is counted once.
func isNoChoice(columns []string) bool {
	for i := 1; i < len(columns); i++ {
		if columns[i-1] >= columns[i] {
			return true
		}
	}
	return false
}

// expansions are those of --plus that follow bash's parameter expansion.
func expansions() (tags []tag) {
	add := func(text string, meaning func(groups []string) (func(string) string, error)) {
		t, err := tag{text: text, meaning: func(groups []string) (replacement, error) {
			of, err := meaning(groups)
			if err != nil {
				err = fmt.Errorf("%s: %q is not a valid regular expression (filch uses RE2 syntax): %w", text, groups[0], err)
			}
			return replacement{of: of}, err
		}}.withGroups()
		if err != nil {
			panic(err) // a bug: the patterns are below
		}
		tags = append(tags, t)
	}
	add(`{:-([^}]+?)}`, func(g []string) (func(string) string, error) {
		return func(v string) string {
			if v == "" || v == "0" { // false in Perl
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

// replaceFirst replaces the first match of a pattern; with may have ${1} for its first group.
func replaceFirst(re *regexp.Regexp, v, with string) string {
	m := re.FindStringSubmatchIndex(v)
	if m == nil {
		return v
	}
	return v[:m[0]] + string(re.ExpandString(nil, with, v, m)) + v[m[1]:]
}
