//go:build system

package soak

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// A mode says how much the test demands of the nodes. The package comment describes the modes.
type mode string

const (
	modeMeasure mode = "measure"
	modeCheck   mode = "check"
	modeCI      mode = "ci"
)

const (
	fullJobs       = 20_000
	jobsPerMember  = 50
	jobsPerRestart = 100
	jobsAtOnce     = 10

	restartsPerOutage = 4
	maxOutage         = 20 * time.Second // twice the time after which a node counts as lost
)

// settings are the test's variables.
type settings struct {
	mode                mode
	seed, jobs, members int
	duration            time.Duration
	kinds               []kind
	binary              string

	// stallTimeout is how long a job may wait beside an idle node, and how long a task may outlive its job.
	stallTimeout time.Duration
}

func readSettings(t *testing.T) settings {
	s := settings{
		mode:   mode(os.Getenv("FILCH_SOAK")),
		seed:   numberFrom(t, "FILCH_SOAK_SEED", 1),
		jobs:   numberFrom(t, "FILCH_SOAK_JOBS", fullJobs),
		kinds:  kindsFrom(t, "FILCH_SOAK_KINDS"),
		binary: os.Getenv("FILCH_SOAK_BINARY"),
	}
	steady.OnRequest(t, s.mode != "", "make soak")
	s.members = numberFrom(t, "FILCH_SOAK_MEMBERS", s.jobs/jobsPerMember)
	var err error
	s.duration, err = time.ParseDuration(cmp.Or(os.Getenv("FILCH_SOAK_DURATION"), "24h"))
	must(t, err)
	switch s.mode {
	case modeMeasure, modeCheck:
		s.stallTimeout = 30 * time.Second // enough for a lost node and a restart of the home node
	case modeCI:
		s.stallTimeout = steady.Patience
	default:
		t.Fatalf("FILCH_SOAK is %q, but must be measure, check or ci", s.mode)
	}
	return s
}

// jobTimeout returns the time after which the test gives a job up, even if no node is idle.
func (s settings) jobTimeout() time.Duration { return s.stallTimeout + 90*time.Second }

func numberFrom(t *testing.T, variable string, fallback int) int {
	text := os.Getenv(variable)
	if text == "" {
		return fallback
	}
	number, err := strconv.Atoi(text)
	if err != nil || number < 0 {
		t.Fatalf("%s is %q, but must be a whole number", variable, text)
	}
	return number
}

func kindsFrom(t *testing.T, variable string) (chosen []kind) {
	names := os.Getenv(variable)
	if names == "" {
		return kinds
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == name })
		if i < 0 {
			t.Fatalf("%s: there is no kind of job named %q", variable, name)
		}
		chosen = append(chosen, kinds[i])
	}
	return chosen
}
