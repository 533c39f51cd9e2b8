//go:build linux

// Command ownerspeed measures how much a machine's owner notices the commands of other nodes. It starts two real nodes on
// loopback, "home" and "desk", and fills every core of desk with commands of home.
//
//	speed     the speed of a CPU-bound program in a session of its own, beside those commands, relative to its speed
//	          while they are stopped; with --peers-nice 19, and for root also with nodes of the user nobody
//	baseline  like speed, but with --peers-nice 0
//	freeze    the time from a "no" of --lend-while, or from its hanging, until the commands use no CPU
//	handback  whether the job then finishes on home, with each outcome once and no failure (35 seconds)
//
// The figures depend on the other load of the machine. The exit code is 1 if one of them misses its limit.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	minSpeed       = 0.95
	maxFreezeDelay = 5 * time.Second
	nobody         = 65534
	burn           = "echo $$ >pid{}; while :; do :; done"
)

var (
	binary = flag.String("filch", "bin/filch", "the binary to measure")
	only   = flag.String("only", "speed,baseline,freeze,handback", "the measurements to make")
	rounds = flag.Int("rounds", 3, "how often each measurement is repeated")
	window = flag.Duration("window", time.Second, "how long the owner's program runs each time")
	owner  = flag.Int("owner", 0, "act as the owner's program, with this many threads")
)

func main() {
	flag.Parse()
	if *owner > 0 {
		fmt.Println(spin(*owner))
		return
	}
	var errs []error
	measure := func(name string, uid int, flags []string, f func(*pair) error) {
		if strings.Contains(*only, name) {
			errs = append(errs, withPair(uid, flags, f))
		}
	}
	self := os.Getuid()
	measure("baseline", self, []string{"--peers-nice", "0"}, func(p *pair) error { return p.measureSpeed(0, 0) })
	users := []int{self}
	if self == 0 {
		users = append(users, nobody)
	}
	for _, uid := range users {
		measure("speed", uid, []string{"--peers-nice", "19"}, func(p *pair) error { return p.measureSpeed(19, minSpeed) })
	}
	hook := []string{"--lend-while", "test ! -e hang || sleep 1000; test ! -e no"}
	measure("freeze", self, hook, (*pair).measureFreeze)
	measure("handback", self, hook, (*pair).checkHandBack)
	if err := errors.Join(errs...); err != nil {
		fmt.Fprintln(os.Stderr, "polite:", err)
		os.Exit(1)
	}
}

// spin computes on some threads for one window, and returns how many steps they made.
func spin(threads int) int64 {
	var steps atomic.Int64
	var all sync.WaitGroup
	end := time.Now().Add(*window)
	for range threads {
		all.Go(func() {
			for x := uint64(1); x != 0 && time.Now().Before(end); steps.Add(1) {
				for range 100_000 {
					x = x*6364136223846793005 | 1
				}
			}
		})
	}
	all.Wait()
	return steps.Load()
}

// runOwner runs the owner's program as if from another terminal, and returns its steps and its CPU time.
func runOwner(threads int) (steps, seconds float64, err error) {
	c := exec.Command("/proc/self/exe", "-owner", strconv.Itoa(threads), "-window", window.String())
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := c.Output()
	if err != nil {
		return 0, 0, err
	}
	steps, err = strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
	return steps, (c.ProcessState.UserTime() + c.ProcessState.SystemTime()).Seconds(), err
}

// measureSpeed alternates between stopped and running commands, because the speed of a machine drifts.
func (p *pair) measureSpeed(nice int, limit float64) (missed error) {
	_, pids, err := p.fillDesk(burn, "--on", "desk")
	if err != nil {
		return err
	}
	for _, threads := range slices.Compact([]int{1, runtime.NumCPU()}) {
		var steps, seconds [2]float64
		for i := range 2 * *rounds {
			for _, pid := range pids {
				syscall.Kill(pid, []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT}[i%2])
			}
			n, cpu, err := runOwner(threads)
			if err != nil {
				return err
			}
			steps[i%2], seconds[i%2] = steps[i%2]+n, seconds[i%2]+cpu
		}
		line := fmt.Sprintf("speed: user %d, --peers-nice %d, owner on %d of %d cores: %.1f %% of its speed, %.1f %% of its CPU time",
			p.uid, nice, threads, runtime.NumCPU(), 100*steps[1]/steps[0], 100*seconds[1]/seconds[0])
		if fmt.Println(line); steps[1]/steps[0] < limit {
			missed = errors.New(line)
		}
	}
	return missed
}

// cpuTime returns the nanoseconds that the processes have spent on a CPU.
func cpuTime(pids []int) (sum int64) {
	for _, pid := range pids {
		var n int64
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
		fmt.Sscan(string(text), &n)
		sum += n
	}
	return sum
}

// measureFreeze changes the answer just after a "yes" has resumed the commands, which is the worst moment.
func (p *pair) measureFreeze() (missed error) {
	_, pids, err := p.fillDesk(burn, "--on", "desk")
	if err != nil {
		return err
	}
	for _, answer := range slices.Repeat([]string{"no", "hang"}, *rounds) {
		if err := os.WriteFile(p.path(answer), nil, 0o644); err != nil {
			return err
		}
		began, used, lastUse := time.Now(), cpuTime(pids), time.Now()
		if err := await("the commands are frozen", func() bool {
			if now := cpuTime(pids); now != used {
				used, lastUse = now, time.Now()
			}
			return time.Since(lastUse) > 500*time.Millisecond
		}); err != nil {
			return err
		}
		line := fmt.Sprintf("freeze: %q: the commands used no CPU after %.2f s", answer, lastUse.Sub(began).Seconds())
		if fmt.Println(line); lastUse.Sub(began) > maxFreezeDelay {
			missed = errors.New(line)
		}
		os.Remove(p.path(answer))
		if err := await("the commands resume", func() bool { return cpuTime(pids) > used }); err != nil {
			return err
		}
	}
	return missed
}

// checkHandBack cordons home until desk has all tasks. Their commands would never finish on desk.
func (p *pair) checkHandBack() error {
	if _, err := p.ask("cordon"); err != nil {
		return err
	}
	job, _, err := p.fillDesk("test -e no || { echo $$ >pid{}; sleep 1000; }; echo {} >>finished")
	if err == nil {
		err = os.WriteFile(p.path("no"), nil, 0o644)
	}
	began := time.Now()
	for _, args := range [][]string{{"uncordon"}, {"wait", job}} {
		if err == nil {
			_, err = p.ask(args...)
		}
	}
	if err != nil {
		return err
	}
	text, _ := os.ReadFile(p.path("finished"))
	got := slices.Sorted(slices.Values(strings.Fields(string(text))))
	if !slices.Equal(got, slices.Sorted(slices.Values(inputs()))) {
		return fmt.Errorf("handback: the tasks that finished are %v", got)
	}
	story, err := p.ask("explain", job+"/0")
	fmt.Printf("handback: the job succeeded %.1f s after the \"no\", and each task finished once\n%s\n", time.Since(began).Seconds(), story)
	return err
}
