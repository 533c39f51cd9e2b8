//go:build system && linux

// Package largecluster measures a large cluster of real filch processes on one machine. "make crowd" runs it. It needs Linux,
// root, ip and iptables, because the nodes talk over the loopback interface of a private network namespace.
//
// The nodes have four workers each, are labelled as separate hosts in racks of ten, and start 0.2 s apart. Each
// measurement is a subtest, called a row, that prints its figures and fails if one misses its limit. All rows use the
// same cluster, one after another. These environment variables control a run:
//
//	FILCH_CROWD         the number of nodes, or "small" for the round that CI runs
//	FILCH_CROWD_ROWS    names of rows, separated by commas; the default is all rows
//	FILCH_CROWD_BINARY  the absolute path of a filch binary; the default is to build this tree
//	FILCH_CROWD_SERF    the absolute path of a serf binary; the default is to build the version in go.mod
//
// The small round forms 40 nodes and lets them idle. It checks only the counts of false failures and of connections.
//
// Observing must not disturb the cluster, which may need all of the CPU. CPU time therefore comes from the kernel, and
// failures are counted in the logs. While the test waits for all nodes, it polls only one that lags behind.
package largecluster

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { os.Exit(steady.Tests(m).Run()) }

const (
	sizeVariable   = "FILCH_CROWD"
	rowsVariable   = "FILCH_CROWD_ROWS"
	binaryVariable = "FILCH_CROWD_BINARY"
	serfVariable   = "FILCH_CROWD_SERF"
)

// A row is one measurement.
type row struct {
	name    string
	measure func(*testing.T, *cluster)
}

// rows lists the measurements in the order in which they run. Rows that damage the cluster come last.
var rows = []row{
	{"form", measureForming},
	{"serf", compareWithSerf},
	{"idle", measureIdle},
	{"efficiency", measureEfficiency},
	{"home-cpu", measureHomeCPU},
	{"offers", measureOffers},
	{"short", measureShortCommands},
	{"kill", measureDetection},
	{"restart", measureRestart},
	{"power-cut", measurePowerCut},
	{"throttle", measureThrottling},
}

// settings holds the choices that were made through the environment.
type settings struct {
	size  int      // the number of nodes
	small bool     // limits that depend on timing are not checked
	rows  []string // the names of the selected rows; empty means all
}

// readSettings parses the environment. It skips the test unless FILCH_CROWD is set.
func readSettings(t *testing.T) settings {
	t.Helper()
	var s settings
	size := os.Getenv(sizeVariable)
	steady.OnRequest(t, size != "", "make crowd")
	switch size {
	case "small":
		s = settings{size: 40, small: true, rows: []string{"form", "idle"}}
	default:
		var err error
		if s.size, err = strconv.Atoi(size); err != nil || s.size < 3 {
			t.Fatalf(`%s=%s: use "small" or a number of nodes, at least 3`, sizeVariable, size)
		}
	}
	if names := os.Getenv(rowsVariable); names != "" {
		s.rows = strings.Split(names, ",")
	}
	var known []string
	for _, r := range rows {
		known = append(known, r.name)
	}
	for _, name := range s.rows {
		if !slices.Contains(known, name) {
			t.Fatalf("%s: there is no row %q; choose from %s", rowsVariable, name, strings.Join(known, ","))
		}
	}
	return s
}

// selects reports whether the named row is to run.
func (s settings) selects(name string) bool { return len(s.rows) == 0 || slices.Contains(s.rows, name) }

// checkTiming fails the test if a limit that depends on timing was missed, except in the small round.
func (s settings) checkTiming(t *testing.T, ok bool, format string, args ...any) {
	t.Helper()
	if !ok && !s.small {
		t.Errorf(format, args...)
	}
}

func TestCrowd(t *testing.T) {
	s := readSettings(t)
	// These two steps run first outside the namespaces, where they can download modules and clean up after a crash.
	// The test binary inside finds their results in its environment.
	if s.selects("serf") && os.Getenv(serfVariable) == "" {
		t.Setenv(serfVariable, buildSerf(t))
	}
	if _, done := os.LookupEnv(cgroupVariable); s.selects("throttle") && !done {
		t.Setenv(cgroupVariable, string(spaces.NewCPUGroup(t)))
	}
	program := os.Getenv(binaryVariable)
	var packages []string
	if program == "" {
		packages = []string{"../../../cmd/filch"}
	}
	spaces.Isolated(t, 30*time.Minute, func(t *testing.T, built []string) {
		if program == "" {
			program = built[0]
		}
		spaces.Add(t, namespace, "10.99.0.2")
		c := &cluster{settings: s, program: program}
		if s.selects("serf") {
			c.serf = formSerf(t, os.Getenv(serfVariable), s.size)
		}
		c.form(t)
		for _, r := range rows {
			if s.selects(r.name) {
				t.Run(r.name, func(t *testing.T) { r.measure(t, c) })
			}
		}
	}, packages...)
}
