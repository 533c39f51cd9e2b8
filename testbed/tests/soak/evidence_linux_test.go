//go:build system

package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// maxSavedFaults limits the faults at which the nodes' state is saved, because one cause may fail thousands of jobs.
const maxSavedFaults = 20

// evidence is the directory of files that explain a run. Its methods may be called concurrently.
type evidence struct {
	t      *testing.T
	dir    string
	faults atomic.Int64
}

// newEvidence creates the directory. Unless keep is set, it is removed if the test passes.
func newEvidence(t *testing.T, keep bool) *evidence {
	dir, err := os.MkdirTemp("/var/tmp", "filch-soak-")
	must(t, err)
	t.Log("logs and profiles are in", dir)
	t.Cleanup(func() {
		if keep || t.Failed() {
			t.Log("logs and profiles are in", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	return &evidence{t: t, dir: dir}
}

func (e *evidence) write(name string, contents []byte) {
	path := filepath.Join(e.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, contents, 0o644)); err != nil {
		e.t.Error(err)
	}
}

// appendLine appends the time and a line to a file.
func (e *evidence) appendLine(name, line string) {
	file, err := os.OpenFile(filepath.Join(e.dir, name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		e.t.Error(err)
		return
	}
	defer file.Close()
	fmt.Fprintln(file, time.Now().Format("15:04:05.000"), line)
}

func (e *evidence) note(format string, args ...any) {
	e.appendLine("events.log", fmt.Sprintf(format, args...))
}

func (e *evidence) recordFault(description string, machines []*machine) {
	number := e.faults.Add(1)
	e.t.Errorf("fault %d: %s", number, task.Clip(description, 1000))
	e.note("fault %d: %s", number, description)
	if number <= maxSavedFaults {
		e.saveNodes(fmt.Sprint("fault", number), machines)
	}
}

func (e *evidence) saveLog(m *machine) { e.write("logs/"+m.Name+".log", []byte(m.Said.String())) }

// savedRoutes maps the extension of a saved file to its route in the control API.
var savedRoutes = map[string]string{
	"goroutines": "/debug/goroutines",
	"heap":       "/debug/heap",
	"metrics":    "/metrics",
	"members":    "/v1/nodes",
}

// saveNodes saves the state of the nodes in the subdirectory stage.
func (e *evidence) saveNodes(stage string, machines []*machine) {
	table := readProcesses()
	for _, m := range machines {
		prefix := stage + "/" + m.Name + "."
		var processes, descriptors []byte
		for _, pid := range table.family(m) {
			processes = fmt.Appendf(processes, "%d\t%.1f MB private\t%s\n", pid, statusMegabytes(pid, "RssAnon"), commandLine(pid))
			for _, target := range descriptorsOf(pid) {
				descriptors = fmt.Appendln(descriptors, pid, target)
			}
		}
		e.write(prefix+"processes", processes)
		e.write(prefix+"descriptors", descriptors)
		for extension, route := range savedRoutes {
			if body, err := m.get(route); err == nil { // the node may be restarting, or lack the profiler
				e.write(prefix+extension, body)
			}
		}
		e.saveLog(m)
	}
}
