// Forks measures recursion that forks at every step beside the same recursion without forks, and prints a row for each: make forks.
//
// Other programs disturb a machine of two cores much more than the differences that matter here. So all that a row compares runs by
// turns, many times, and the row has two ratios: that of the medians, and that of the tenth percentiles, which other programs
// disturb least. On a quiet machine the two agree.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec"
)

// A row compares one program in several forms. The first one is what the others are compared with.
type row struct {
	name string
	unit float64 // not 0: operations in a run, whose time is printed in place of a ratio
	goal string
	runs []form
}

// A form is one way to run the program of a row. It returns how long that took.
type form struct {
	name string
	run  func() time.Duration
}

// timed measures all of a function.
func timed(f func()) func() time.Duration {
	return func() time.Duration {
		start := time.Now()
		f()
		return time.Since(start)
	}
}

func main() {
	each := flag.Duration("for", 6*time.Second, "how long each row is measured")
	only := flag.String("only", "", "rows whose name contains this")
	flag.Parse()
	fmt.Println(disturbance())
	for _, rows := range []func() []row{nodeRows, forkRows} { // children of nodes first: the others' numbers leave nothing to collect
		for _, r := range rows() {
			if strings.Contains(r.name, *only) {
				r.measure(*each)
			}
		}
	}
	fmt.Println(disturbance())
}

// disturbance returns how busy other programs keep the machine, in the kernel's words; "" where it does not say.
func disturbance() string {
	load, _ := os.ReadFile("/proc/loadavg")
	waits, _ := os.ReadFile("/proc/pressure/cpu")
	some, _, _ := strings.Cut(string(waits), "\n")
	return fmt.Sprintf("machine: load %s; %% of time in which something waited for a core: %s",
		strings.TrimSpace(string(load)), some)
}

// engines has a job on an engine of one worker, and one on an engine of two, until the program ends.
func engines() (jobs [2]*exec.Job) {
	for i := range jobs {
		e, err := exec.New(exec.Config{Workers: i + 1})
		fail(err)
		jobs[i], err = e.NewJob(exec.JobConfig{})
		fail(err)
	}
	return jobs
}

func fail(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "forks:", err)
		os.Exit(1)
	}
}

// measure runs all forms by turns, three times at least, and prints the row.
func (r row) measure(long time.Duration) {
	took := make([][]float64, len(r.runs))
	for start, round := time.Now(), 0; round < 4 || time.Since(start) < long; round++ {
		for i := range r.runs {
			i = (i + round) % len(r.runs)
			if t := r.runs[i].run(); round > 0 { // the first one warms up
				took[i] = append(took[i], float64(t))
			}
		}
	}
	for i := range took {
		slices.Sort(took[i])
	}
	fmt.Printf("%s (%d rounds; goal: %s)\n", r.name, len(took[0]), r.goal)
	at := func(i, percent int) float64 { return took[i][len(took[i])*percent/100] }
	for i, f := range r.runs {
		if r.unit > 0 {
			fmt.Printf("  %-28s %10.1f ns, undisturbed %10.1f ns\n", f.name, at(i, 50)/r.unit, at(i, 10)/r.unit)
		} else if i > 0 {
			fmt.Printf("  %-28s %6.2f ×, undisturbed %6.2f × the time of %s\n", f.name, at(i, 50)/at(0, 50), at(i, 10)/at(0, 10), r.runs[0].name)
		}
	}
}

// called is a form that calls f as a task of j, and checks the result.
func called[A any, R comparable](name string, j *exec.Job, f *exec.Fn[A, R], a A, want R) form {
	return form{name, timed(func() {
		got, err := f.Call(context.Background(), j, a)
		if err == nil && got != want {
			err = fmt.Errorf("%s: got %v, want %v", name, got, want)
		}
		fail(err)
	})}
}

// against is a row of a function on one worker and on two, beside the same without forks.
func against[A any, R comparable](name, goal string, jobs [2]*exec.Job, f *exec.Fn[A, R], a A, plain func(A) R) row {
	want := plain(a)
	return row{name: name, goal: goal, runs: []form{
		{"plain recursion", timed(func() {
			if plain(a) != want {
				panic("a plain function has another result")
			}
		})},
		called("1 worker", jobs[0], f, a, want),
		called("2 workers", jobs[1], f, a, want),
	}}
}
