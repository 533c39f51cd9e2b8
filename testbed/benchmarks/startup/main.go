// Command startup measures what filch adds to a command: how long "filch exec true" and "filch run true ::: 1" take without a node,
// beside a Go program that does nothing. All take turns; it prints the medians of wall-clock time and of the CPU time of all
// processes, and both as multiples of the program that does nothing.
//
// Most of the time goes into page faults and into the init functions of libraries, so the multiples depend on how expensive
// a page fault is: they are higher on virtual machines.
//
//	go run ./testbed/benchmarks/startup [-rounds 60] [FILCH…]
//
// FILCH are other builds to compare with, such as a release.
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

func main() {
	rounds := flag.Int("rounds", 60, "how often each runs, after two rounds that are dropped")
	flag.Parse()
	if err := measure(*rounds, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "startup:", err)
		os.Exit(1)
	}
}

// A contender is a command line, and what its runs took.
type contender struct {
	args      []string
	wall, cpu []time.Duration
}

func measure(rounds int, others []string) error {
	dir, err := os.MkdirTemp("", "startup")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	nothing, filch := filepath.Join(dir, "nothing"), filepath.Join(dir, "filch")
	if err := os.WriteFile(nothing+".go", []byte("package main\n\nfunc main() {}\n"), 0o600); err != nil {
		return err
	}
	for program, source := range map[string]string{nothing: nothing + ".go", filch: "./cmd/filch"} {
		build := exec.Command("go", "build", "-trimpath", "-o", program, source)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w\n%s", build, err, out)
		}
	}
	all := []*contender{{args: []string{nothing}}}
	for _, f := range append([]string{filch}, others...) {
		all = append(all, &contender{args: []string{f, "exec", "true"}}, &contender{args: []string{f, "run", "true", ":::", "1"}})
	}
	os.Setenv("FILCH_DATA_DIR", filepath.Join(dir, "data")) // no node is there
	const dropped = 2
	for i := range rounds + dropped {
		for _, c := range all {
			if err := c.run(i >= dropped); err != nil {
				return err
			}
		}
	}
	for _, c := range all {
		wall, cpu := median(c.wall), median(c.cpu)
		fmt.Printf("%7.2f ms × %5.2f   CPU %7.2f ms × %5.2f   %v\n", ms(wall), ms(wall)/ms(median(all[0].wall)), ms(cpu), ms(cpu)/ms(median(all[0].cpu)), c.args)
	}
	return nil
}

func (c *contender) run(counts bool) error {
	begun := time.Now()
	cmd := exec.Command(c.args[0], c.args[1:]...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	wall := time.Since(begun)
	if counts {
		c.wall, c.cpu = append(c.wall, wall), append(c.cpu, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()) // of those that it waited for, too
	}
	return nil
}

func median(d []time.Duration) time.Duration {
	slices.Sort(d)
	return d[len(d)/2]
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
