//go:build system && linux

package carry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
)

// pipeVariable has this program pass standard input to a TCP connection, "to ADDRESS", or one to standard output, "from ADDRESS".
const pipeVariable = "FILCH_PIPE"

func pipe(args string) {
	way, addr, _ := strings.Cut(args, " ")
	var err error
	if way == "to" {
		var c net.Conn
		for range 100 { // the other end may not listen yet
			if c, err = net.Dial("tcp", addr); err == nil {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		if err == nil {
			_, err = io.Copy(c, os.Stdin)
			c.Close()
		}
	} else {
		var l net.Listener
		if l, err = net.Listen("tcp", addr); err == nil {
			var c net.Conn
			if c, err = l.Accept(); err == nil {
				_, err = io.Copy(os.Stdout, c)
			}
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "pipe:", err)
		os.Exit(1)
	}
}

// overTCP returns how long it takes until what one command prints on the home has gone through another one on the machine of a node.
func overTCP(t *testing.T, from, to *nodes.Process, source, sink string) time.Duration {
	t.Helper()
	const line = `%s | FILCH_PIPE="to %s:9000" "$0"`
	begun := time.Now()
	there := to.In("sh", "-c", fmt.Sprintf(`FILCH_PIPE="from %s:9000" "$0" | %s`, to.Addr, sink), os.Args[0])
	here := from.In("sh", "-c", fmt.Sprintf(line, source, to.Addr), os.Args[0])
	var said bytes.Buffer
	there.Stderr, here.Stderr = &said, &said
	if err := there.Start(); err != nil {
		t.Fatal(err)
	}
	if err := here.Run(); err != nil {
		t.Fatalf("%v: %s", err, &said)
	}
	if err := there.Wait(); err != nil {
		t.Fatalf("%v: %s", err, &said)
	}
	return time.Since(begun)
}

const (
	largeFile  = 256 << 20
	smallFiles = 10_000
	results    = 5_000
	again      = 20 // how often a short command is started
	rounds     = 3
)

// A contest is work that is done with --carry, and in another way.
type contest struct {
	what, beside  string
	goal          float64 // how many times as long --carry may take; negative: how many times as fast it is at least; 0: none, for proportion
	carried, bare func(round int) time.Duration
}

// hold has both ways take turns, and returns a line for the table.
func (c *contest) hold(t *testing.T) string {
	var took [2][]time.Duration
	var ratios []float64
	for i := range rounds {
		a, b := c.carried(i), c.bare(i)
		took[0], took[1], ratios = append(took[0], a), append(took[1], b), append(ratios, a.Seconds()/b.Seconds())
		t.Logf("%s, round %d: %v; %s: %v", c.what, i+1, a.Round(ms), c.beside, b.Round(ms))
	}
	goal, verdict := fmt.Sprint("≤ ", c.goal), "MISSED"
	if c.goal <= 0 {
		goal = fmt.Sprint("≥ ", -c.goal)
		for i := range ratios {
			ratios[i] = -1 / ratios[i]
		}
	}
	for _, all := range took {
		slices.Sort(all)
	}
	slices.Sort(ratios)
	if ratios[rounds/2] <= c.goal {
		verdict = "met"
	}
	if c.goal == 0 {
		goal, verdict = "", ""
	}
	low, high := math.Abs(ratios[0]), math.Abs(ratios[rounds-1])
	return fmt.Sprintf("%s\t%v\t%s\t%v\t%.2f\t%.2f..%.2f\t%s\t%s\n", c.what, took[0][rounds/2].Round(ms), c.beside, took[1][rounds/2].Round(ms),
		math.Abs(ratios[rounds/2]), min(low, high), max(low, high), goal, verdict)
}

// TestSpeed: what --carry costs, on a home and another machine with one worker each.
func TestSpeed(t *testing.T) {
	alone(t, func(t *testing.T, r *rig) {
		var table strings.Builder
		w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
		fmt.Fprint(w, "\t--carry\t\tbeside\tratio\t\tgoal\t\n")
		hold := func(all []contest) {
			for i := range all {
				if isWanted(all[i].what) {
					fmt.Fprint(w, all[i].hold(t))
				}
			}
		}
		near := r.pair(t, func(_ int, start func()) { start() })
		hold(r.commands(t))
		hold(r.transfers(t, near))
		hold(r.builds(t, near))
		w.Flush()
		t.Logf("medians of %d rounds:\n%s", rounds, &table)
	})
}

// pair starts the home's node, and one on another machine. on is called for each of them, and starts it.
func (r *rig) pair(t *testing.T, on func(core int, start func())) (near *nodes.Process) {
	t.Helper()
	const addr = "10.99.0.11"
	if r.home == nil {
		spaces.Add(t, "near", addr)
	}
	r.join = ""
	on(0, func() { r.home = r.node(t, "home", homeAddr, "1", "") })
	on(1, func() { near = r.node(t, "near", addr, "1", bare) })
	nodes.Assemble(t, []*nodes.Process{r.home, near}, nil)
	return near
}

// timed returns how long a script takes on the home's machine.
func (r *rig) timed(t *testing.T, dir, script string) time.Duration {
	t.Helper()
	begun := time.Now()
	if out, err := r.shell(dir, script).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%.1000s", script, err, out)
	}
	return time.Since(begun)
}

// commands are short ones that have run on the other machine before.
func (r *rig) commands(t *testing.T) (all []contest) {
	dir := r.folder(t, "commands", map[string]string{"a.c": code(0)})
	write(t, dir, "file", 64<<20, 1)
	carry := r.program + " exec --carry --on near "
	for _, c := range []struct {
		command string
		goal    float64
	}{{"gcc -O2 -c a.c", 1.3}, {"cksum file", 3}} {
		loop := func(run string) func(int) time.Duration {
			r.timed(t, dir, run+c.command)
			return func(int) time.Duration {
				return r.timed(t, dir, fmt.Sprintf("for i in $(seq %d); do %s%s || exit; done", again, run, c.command)) / again
			}
		}
		all = append(all, contest{c.command + ", warm", "at home", c.goal, loop(carry), loop("")})
	}
	make := func(run string) func(int) time.Duration {
		return func(i int) time.Duration {
			to := r.folder(t, fmt.Sprint("results", i), map[string]string{"in": ""})
			defer os.RemoveAll(to)
			return r.timed(t, to, fmt.Sprintf(`%ssh -c 'i=0; while [ $i -lt %d ]; do echo $i >$i; i=$((i+1)); done'`, run, results))
		}
	}
	return append(all, contest{fmt.Sprint(results, " small results"), "at home", 5, make(carry), make("")})
}

// transfers are files of the home that are read on the other machine, each time by a node that does not have them yet.
func (r *rig) transfers(t *testing.T, near *nodes.Process) (all []contest) {
	for _, space := range []string{"home", "near"} {
		if out, err := exec.Command("tc", strings.Fields("-n "+space+" qdisc add dev eth0 root tbf rate 1gbit burst 1mb latency 50ms")...).CombinedOutput(); err != nil {
			t.Logf("SKIPPED: this machine does not limit a line to 1 Gbit/s: %v: %s", err, out)
			return nil
		}
	}
	for _, c := range []struct {
		what, beside        string
		goal                float64
		fill                func(dir string, round uint64)
		reads, source, sink string
	}{
		{"a file of 256 MiB over 1 Gbit/s", "TCP", -0.9, func(dir string, round uint64) { write(t, dir, "file", largeFile, round) }, "cat file >/dev/null", "cat file", "cat >file"},
		{"10,000 files of 10 kB", "tar over TCP", -0.7, func(dir string, round uint64) {
			for k := range uint64(smallFiles) {
				write(t, filepath.Join(dir, fmt.Sprint("d", k%100)), fmt.Sprint(k), 10_000, round*smallFiles+k)
			}
		}, "cat d*/* >/dev/null", "tar -cf - .", "tar xf -"},
	} {
		dir := ""
		all = append(all, contest{c.what, c.beside, c.goal, func(i int) time.Duration {
			dir = r.folder(t, fmt.Sprint("transfer", i), map[string]string{"in": ""})
			c.fill(dir, uint64(i))
			idle := took(t, r, dir, "true")
			return took(t, r, dir, c.reads) - idle
		}, func(int) time.Duration {
			defer os.RemoveAll(dir)
			defer os.RemoveAll("/run/there")
			return overTCP(t, r.home, near, "cd "+dir+" && "+c.source, "(mkdir /run/there && cd /run/there && "+c.sink+")")
		}})
	}
	return all
}

// builds are those of a C project, on two machines of one core each.
func (r *rig) builds(t *testing.T, near *nodes.Process) []contest {
	cores := twoCores(t)
	if cores == nil {
		t.Log("SKIPPED: two machines of one core need two cores")
		return nil
	}
	on := func(core int, start func()) { onCores(t, cores[core:core+1], start) }
	r.home.Kill()
	near.Kill()
	r.pair(t, on)
	build := func(cores []int, make string) func(int) time.Duration {
		return func(int) (took time.Duration) {
			dir := r.project(t)
			defer os.RemoveAll(dir)
			onCores(t, cores, func() { took = r.timed(t, dir, make+" && ./prog") })
			return took
		}
	}
	r.timed(t, r.folder(t, "first", map[string]string{"a.c": code(0)}), r.program+" exec --carry --on near gcc -O2 -c a.c")
	alone := make(map[int]time.Duration) // by round: both contests have it beside them
	one := func(round int) time.Duration {
		if alone[round] == 0 {
			alone[round] = build(cores[:1], "make")(round)
		}
		return alone[round]
	}
	return []contest{
		{"a C project, make -j4 CC='filch exec --carry gcc', two machines of one core", "one core", -1.7, build(cores[:1], "make -j4 CC='"+r.program+" exec --carry gcc'"), one},
		{"the same without filch, make -j2 on two cores", "one core", 0, build(cores[:2], "make -j2"), one},
	}
}

// twoCores returns two of the cores that this process may use, or nil if it has only one.
func twoCores(t *testing.T) []int {
	var set unix.CPUSet
	var cores []int
	if err := unix.SchedGetaffinity(0, &set); err != nil {
		t.Fatal(err)
	}
	for i := 0; len(cores) < set.Count(); i++ {
		if set.IsSet(i) {
			cores = append(cores, i)
		}
	}
	if len(cores) < 2 {
		return nil
	}
	return cores[:2]
}

// onCores has what start starts run on these cores only.
func onCores(t *testing.T, cores []int, start func()) {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var was, set unix.CPUSet
	for _, core := range cores {
		set.Set(core)
	}
	if err := errors.Join(unix.SchedGetaffinity(0, &was), unix.SchedSetaffinity(0, &set)); err != nil {
		t.Fatal(err)
	}
	defer unix.SchedSetaffinity(0, &was)
	start()
}

// project makes 100 files of C in folders with makefiles of their own, which a makefile calls.
func (r *rig) project(t *testing.T) string {
	const folders, each = 5, 20
	files := map[string]string{
		"inc/all.h": "#include <stdio.h>\n#include <stdlib.h>\n#include <string.h>\n",
		"main.c":    "#include \"inc/all.h\"\nint f7_0(int n, const char *s);\nint main(void) { return printf(\"%d\\n\", f7_0(5, \"text\")) < 0; }\n",
		"Makefile":  "FOLDERS = $(wildcard d*)\nprog: main.o $(FOLDERS)\n\t$(CC) -o $@ main.o d*/*.o\n.PHONY: $(FOLDERS)\n$(FOLDERS):\n\t$(MAKE) -C $@\n",
	}
	for d := range folders {
		files[fmt.Sprintf("d%d/Makefile", d)] = "CFLAGS = -O2 -I../inc\nall: $(patsubst %.c,%.o,$(wildcard *.c))\n"
		for i := range each {
			files[fmt.Sprintf("d%d/%d.c", d, i)] = strings.Replace(code(d*each+i), "<stdio.h>", "\"all.h\"", 1)
		}
	}
	return r.folder(t, "project", files)
}

// code is a file of C that a compiler takes a fifth of a second for.
func code(i int) string {
	text := "#include <stdio.h>\n#include <string.h>\n"
	for f := range 60 {
		text += fmt.Sprintf("int f%d_%d(int n, const char *s) { int sum = %[2]d; for (int i = 0; i < n; i++) sum = sum * 31 + s[i %% %d] * i; return sum ^ (int)strlen(s); }\n", i, f, f+1)
	}
	return text
}

// took returns how long a command takes that runs on the node near.
func took(t *testing.T, r *rig, dir, command string) time.Duration {
	t.Helper()
	begun := time.Now()
	if _, errs, code := r.run(t, dir, "exec", "--carry", "--on", "near", "sh", "-c", command); code != 0 {
		t.Errorf("%s: exit %d: %s", command, code, errs)
	}
	return time.Since(begun)
}

// write makes a file that cannot be compressed, and returns its name.
func write(t *testing.T, dir, name string, size int, seed uint64) string {
	t.Helper()
	var key [32]byte
	key[0], key[1], key[2], key[3] = byte(seed), byte(seed>>8), byte(seed>>16), 1
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		var f *os.File
		if f, err = os.Create(filepath.Join(dir, name)); err == nil {
			_, err = io.CopyN(f, rand.NewChaCha8(key), int64(size))
			f.Close()
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return name
}
