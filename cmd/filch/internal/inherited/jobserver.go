// Package inherited examines what a command inherits from its caller that cannot follow it to another machine: the
// jobserver of make or cargo, and file descriptors beyond the standard streams.
//
// This package is internal to the filch command and is not stable API.
package inherited

import (
	"slices"
	"strconv"
	"strings"
)

// jobserverVariables are the environment variables in which make and cargo announce their jobserver.
var jobserverVariables = []string{"MAKEFLAGS", "CARGO_MAKEFLAGS", "MFLAGS"}

// WithoutJobserver returns a copy of env that announces no jobserver, for a command on another machine. It also removes
// the -j that comes with the announcement, because a make without the jobserver would start that many jobs by itself.
func WithoutJobserver(env []string) []string {
	env = slices.Clone(env)
	for i, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		if !slices.Contains(jobserverVariables, name) {
			continue
		}
		if options, assignments := splitMakeFlags(value); slices.ContainsFunc(options, isJobserverOption) {
			options = slices.DeleteFunc(options, func(o string) bool { return isJobserverOption(o) || isJobsOption(o) })
			env[i] = name + "=" + strings.Join(append(options, assignments...), " ")
		}
	}
	return env
}

// jobserverFDs returns the descriptors that env announces as a jobserver.
func jobserverFDs(env []string) (fds []int) {
	for _, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		if !slices.Contains(jobserverVariables, name) {
			continue
		}
		options, _ := splitMakeFlags(value)
		for _, o := range options {
			if !isJobserverOption(o) {
				continue
			}
			_, pair, _ := strings.Cut(o, "=")
			for number := range strings.SplitSeq(pair, ",") {
				if fd, err := strconv.Atoi(number); err == nil {
					fds = append(fds, fd)
				}
			}
		}
	}
	return fds
}

// splitMakeFlags splits a value of MAKEFLAGS at the spaces that no backslash escapes. assignments has the word "--" and
// the variable assignments that follow it.
func splitMakeFlags(value string) (options, assignments []string) {
	var words []string
	start := 0
	for i := 0; i < len(value); i++ {
		switch value[i] {
		case '\\':
			i++
		case ' ':
			words, start = append(words, value[start:i]), i+1
		}
	}
	words = append(words, value[start:])
	if i := slices.Index(words, "--"); i >= 0 {
		return words[:i:i], words[i:]
	}
	return words, nil
}

func isJobserverOption(word string) bool { return strings.HasPrefix(word, "--jobserver-") }

func isJobsOption(word string) bool { return strings.TrimRight(word, "0123456789") == "-j" }
