// Package experiment implements "filch testbed run", and starts the nodes in a testbed's containers.
//
// An experiment is a series of trials. For each trial, the host leaves a description in the containers' shared volume.
// [SuperviseNode] notices it, and restarts its node with the trial's labels and an empty data directory. Each trial thus
// has a new cluster, which has learned nothing from earlier ones. Restarting the containers would be simpler, but takes
// longer than most workloads. [Measure] then runs the workload in the first node's container, while the host applies
// the scheduled faults.
//
// Ctrl-C stops the workload and brings the user's cluster back. After a second Ctrl-C, or if filch is killed, the trial
// continues until the next experiment or "filch testbed down". A second experiment takes the testbed over.
//
// Traffic is counted by the router, and steals are classified by the racks that the nodes are really in. The figures
// therefore do not depend on what the nodes believe about their distances.
package experiment

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/compose"
)

// The setups that an experiment compares.
const (
	setupTopology   = "topology"   // the nodes have the labels of their racks and zones
	setupFlat       = "flat"       // all nodes have the labels of one rack
	setupSingle     = "single"     // only the first node runs
	setupUnlabelled = "unlabelled" // the nodes have no such labels, and judge distances by their round trips
)

// Setups returns the names of all setups.
func Setups() []string { return []string{setupTopology, setupFlat, setupSingle, setupUnlabelled} }

// DefaultSetups returns the setups that an experiment with a workload compares, unless the user selects others.
func DefaultSetups(workload string) []string {
	if workload == sortWorkload {
		return Setups()
	}
	return []string{setupTopology, setupFlat, setupSingle}
}

// An Experiment holds the arguments of "filch testbed run".
type Experiment struct {
	Workload string   // the name of a built-in workload, or "" for Command
	Command  []string // the user's command line
	Rounds   int
	Setups   []string
	Events   []string // each is TIME:ACTION:TARGET
	Out      string   // the directory in which the experiment creates its own

	engine   *compose.Engine
	plan     *compose.Plan
	schedule []event // sorted by time
	dir      string
}

// Check returns an error if the arguments describe no experiment.
func (e *Experiment) Check() error {
	isBuiltIn := e.Workload == bagWorkload || goWorkloads[e.Workload] != nil
	isUnknown := func(setup string) bool { return !slices.Contains(Setups(), setup) }
	switch {
	case !isBuiltIn && len(e.Command) == 0:
		return errors.New(`testbed run: give one of the workloads bag, search, sort, pipeline and gateway, or "--" and a command line`)
	case e.Rounds < 1:
		return fmt.Errorf("--rounds %d: give at least 1", e.Rounds)
	case len(e.Setups) == 0 || slices.ContainsFunc(e.Setups, isUnknown):
		return fmt.Errorf("--setups %s: give some of %s", strings.Join(e.Setups, ","), strings.Join(Setups(), ","))
	case len(e.Events) > 0 && !slices.ContainsFunc(e.Setups, func(setup string) bool { return setup != setupSingle }):
		return errors.New(`--at: the setup "single" runs without faults, so add topology or flat to --setups`)
	}
	return nil
}

// An event is a fault with its time after the start of the workload.
type event struct {
	after time.Duration
	compose.Fault
}

// parseSchedule parses the values of --at, and sorts them by time.
func parseSchedule(plan *compose.Plan, texts []string) (schedule []event, err error) {
	for _, text := range texts {
		fields := strings.Split(text, ":")
		after, err := time.ParseDuration(fields[0])
		if len(fields) != 3 || err != nil || after < 0 {
			return nil, fmt.Errorf("--at %s: give TIME:ACTION:TARGET, such as 2s:cut:r3", text)
		}
		fault, err := plan.Fault(fields[1], fields[2])
		if err != nil {
			return nil, fmt.Errorf("--at %s: %w", text, err)
		}
		stops := fault.Action == compose.Kill || fault.Action == compose.Pause
		if home := plan.Nodes()[0].Name; stops && fault.Nodes[0].Name == home {
			return nil, fmt.Errorf("--at %s: the workload is started and measured on %s, so choose another target", text, home)
		}
		schedule = append(schedule, event{after, fault})
	}
	slices.SortStableFunc(schedule, func(a, b event) int { return cmp.Compare(a.after, b.after) })
	return schedule, nil
}

// Run runs the experiment on a running testbed, and writes its table to out and its progress to log. It restores the
// testbed's own cluster even if ctx ends.
func (e *Experiment) Run(ctx context.Context, engine *compose.Engine, plan *compose.Plan, out, log io.Writer) (err error) {
	e.engine, e.plan = engine, plan
	if e.schedule, err = parseSchedule(plan, e.Events); err != nil {
		return err
	}
	e.dir = filepath.Join(e.Out, cmp.Or(e.Workload, "command")+time.Now().Format("-20060102-150405"))
	if err := os.MkdirAll(e.dir, 0o755); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.restore(context.WithoutCancel(ctx))) }()
	var results []result
	for round := 1; round <= e.Rounds; round++ {
		for _, setup := range Setups() {
			if !slices.Contains(e.Setups, setup) || setup == setupSingle && round > 1 {
				continue
			}
			r, err := e.runTrial(ctx, trial{ID: rand.Text(), Setup: setup, Round: round, Workload: e.Workload, Command: e.Command}, log)
			if ctx.Err() != nil {
				return fmt.Errorf("the experiment was interrupted; the results of its finished trials are in %s", e.dir)
			}
			if err != nil {
				return fmt.Errorf("round %d, setup %s: %w", round, setup, err)
			}
			fmt.Fprintf(log, "round %d, %s: %.1f s\n", round, setup, r.Seconds)
			results = append(results, r)
			if err := os.WriteFile(filepath.Join(e.dir, "results.csv"), formatCSV(results), 0o644); err != nil {
				return err
			}
		}
	}
	fmt.Fprintf(out, "%s\nThe results and traces are in %s.\n", formatTable(results), e.dir)
	return judgeOutcomes(results, out)
}

// restart heals all faults, and has the nodes restart for a trial. The zero trial stands for the testbed's own cluster.
func (e *Experiment) restart(ctx context.Context, t trial) error {
	for _, rack := range e.plan.RouterRacks() {
		heal, err := e.plan.Fault(compose.Heal, rack.Name)
		if err == nil {
			err = e.engine.Inject(ctx, e.plan, heal)
		}
		if err != nil {
			return err
		}
	}
	_, err := e.engine.Inside(ctx, e.plan.Container(compose.PageService), "setup", t.encode())
	return err
}

// restore brings the testbed's own cluster back.
func (e *Experiment) restore(ctx context.Context) error {
	err := e.restart(ctx, trial{})
	if err == nil {
		_, err = e.engine.Inside(ctx, e.plan.Container(compose.PageService), "wait", assemblyTimeout.String())
	}
	return err
}

// runTrial runs one trial, and saves its output and its trace.
func (e *Experiment) runTrial(ctx context.Context, t trial, log io.Writer) (r result, err error) {
	if err := e.restart(ctx, t); err != nil {
		return r, err
	}
	base, home := filepath.Join(e.dir, fmt.Sprint(t.Setup, "-", t.Round)), e.plan.Nodes()[0].Container
	output, err := os.Create(base + ".log")
	if err != nil {
		return r, err
	}
	defer output.Close()
	measure := e.engine.Exec(ctx, home, "filch", "testbed", "inside", "measure", t.ID)
	measure.Stderr = output
	reports, err := measure.StdoutPipe()
	if err == nil {
		err = measure.Start()
	}
	if err != nil {
		return r, err
	}
	decoder := json.NewDecoder(reports)
	readErr := decoder.Decode(&r) // the first report marks the start of the workload
	ended := make(chan struct{})
	var faultErr error
	if readErr == nil {
		go func() {
			defer close(ended)
			readErr = decoder.Decode(&r)
		}()
		if t.Setup != setupSingle {
			faultErr = e.applySchedule(ctx, ended, log)
		}
		<-ended
	}
	if err := errors.Join(measure.Wait(), readErr); err != nil {
		text, _ := os.ReadFile(output.Name())
		lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
		return r, cmp.Or(context.Cause(ctx), fmt.Errorf("the workload failed, and its output in %s ends with %q", output.Name(), lines[len(lines)-1]))
	}
	trace, err := e.engine.Docker(ctx, "exec", home, "filch", "trace", "--since", "24h")
	return r, errors.Join(faultErr, err, os.WriteFile(base+".trace.json", trace, 0o644))
}

// applySchedule applies each event at its time, until the workload has ended.
func (e *Experiment) applySchedule(ctx context.Context, ended <-chan struct{}, log io.Writer) error {
	begun := time.Now()
	for _, next := range e.schedule {
		select {
		case <-ended:
			fmt.Fprintf(log, "%s %s did not happen, because the workload ended before %v\n", next.Action, next.Target, next.after)
		case <-time.After(next.after - time.Since(begun)):
			if err := e.engine.Inject(ctx, e.plan, next.Fault); err != nil {
				return err
			}
			fmt.Fprintf(log, "%.1f s: %s %s\n", time.Since(begun).Seconds(), next.Action, next.Target)
		}
	}
	return nil
}
