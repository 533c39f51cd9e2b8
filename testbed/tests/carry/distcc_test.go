//go:build system && linux

package carry

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/steady"
)

// luaVariable names the directory with the C files of Lua's interpreter, which are not part of this repository.
const luaVariable = "FILCH_LUA"

// A builder is one way to build the interpreter.
type builder struct {
	name     string
	cores    []int      // the cores on which make runs
	command  string     // the call of make
	exported func() int // how many commands have run on the other machine so far; nil if none can

	took   []time.Duration
	remote []int
}

// TestBesideDistcc builds Lua's interpreter on two machines of one core each, with filch and with distcc in turn. It
// prints each speed-up over one core, and how many commands ran on the other machine.
func TestBesideDistcc(t *testing.T) {
	sources, _ := filepath.Glob(filepath.Join(os.Getenv(luaVariable), "l*.[ch]"))
	steady.OnRequest(t, len(sources) > 0, "make distcc, with the directory of Lua's C files in LUA")
	steady.Needs(t, steady.Program("distccd"))
	alone(t, func(t *testing.T, r *rig) {
		cores := twoCores(t)
		steady.Needs(t, steady.Feature("two cores", cores != nil))
		near := r.pair(t, func(core int, start func()) { onCores(t, cores[core:core+1], start) })
		compiledByDistcc := startDistccd(t, near, cores[1])
		ranOnNear := func() int {
			const name = "executed_tasks_total"
			figures, err := near.Metrics(t, name)
			if err != nil {
				t.Fatal(err)
			}
			return int(figures[name])
		}
		withFilch := "make -j4 CC='" + r.program + " exec --carry gcc'"
		withDistcc := func(jobs, slots int) string {
			return fmt.Sprintf("DISTCC_DIR=/run DISTCC_FALLBACK=0 DISTCC_HOSTS='localhost/1 %s/%d' make -j%d CC='distcc gcc'", near.Addr, slots, jobs)
		}
		first := &builder{name: "filch, first build", cores: cores[:1], command: withFilch, exported: ranOnNear}
		all := []*builder{
			{name: "one core", cores: cores[:1], command: "make"},
			{name: "make -j2 on both cores", cores: cores, command: "make -j2"},
			{name: "filch", cores: cores[:1], command: withFilch, exported: ranOnNear},
			{name: "distcc, one remote slot", cores: cores[:1], command: withDistcc(2, 1), exported: compiledByDistcc},
			{name: "distcc, two remote slots", cores: cores[:1], command: withDistcc(3, 2), exported: compiledByDistcc},
		}
		files := luaProject(t, sources)
		first.build(t, r, files, "first")
		for round := range rounds {
			for i, b := range all {
				b.build(t, r, files, fmt.Sprint(round, "-", i))
			}
		}
		var table strings.Builder
		w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
		fmt.Fprintln(w, "\ttime\tspeed-up\tcommands on the other machine\tall times")
		for _, b := range append(all, first) {
			speedUp := median(all[0].took).Seconds() / median(b.took).Seconds()
			fmt.Fprintf(w, "%s\t%v\t%.2f\t%d\t%v\n", b.name, median(b.took), speedUp, median(b.remote), b.took)
		}
		w.Flush()
		t.Logf("medians of %d rounds:\n%s", rounds, &table)
	})
}

// build builds the interpreter in a new directory, checks that it works, and records the figures.
func (b *builder) build(t *testing.T, r *rig, files map[string]string, name string) {
	dir := r.folder(t, "lua-"+name, files)
	defer os.RemoveAll(dir)
	exported := b.exported
	if exported == nil {
		exported = func() int { return 0 }
	}
	before := exported()
	// distcc calls the system's compiler by its full name, so the others must not find another gcc first.
	command := "PATH=/usr/bin:/bin " + b.command
	onCores(t, b.cores, func() { b.took = append(b.took, r.timed(t, dir, command).Round(ms)) })
	b.remote = append(b.remote, exported()-before)
	if out, err := r.shell(dir, "./lua -e 'print(6 * 7)'").CombinedOutput(); string(out) != "42\n" {
		t.Errorf("%s: the interpreter prints %q: %v", b.name, out, err)
	}
}

func median[T int | time.Duration](all []T) T { return slices.Sorted(slices.Values(all))[len(all)/2] }

// luaProject returns the files of the interpreter and a makefile, by name.
func luaProject(t *testing.T, sources []string) map[string]string {
	files := map[string]string{"Makefile": "CFLAGS = -O2 -std=c99 -DLUA_USE_POSIX\nlua: $(patsubst %.c,%.o,$(wildcard *.c))\n\t$(CC) -o $@ $^ -lm\n"}
	for _, path := range sources {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if name := filepath.Base(path); name != "luac.c" && name != "ltests.c" { // these belong to other programs
			files[name] = string(text)
		}
	}
	return files
}

// startDistccd starts distcc's server beside a node, on one core. Unlike the node, it sees this machine's compiler.
// The returned function counts the files that the server has compiled.
func startDistccd(t *testing.T, beside *nodes.Process, core int) (compiled func() int) {
	const log, slots = "/run/distccd.log", 2
	if err := os.WriteFile(log, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(log, 0o666); err != nil { // the server gives up root's rights
		t.Fatal(err)
	}
	server := beside.In("distccd", "--daemon", "--no-detach", "--allow", homeAddr, "--listen", beside.Addr, "--nice", "0",
		"--jobs", strconv.Itoa(slots), "--log-file", log, "--log-level", "info")
	onCores(t, []int{core}, func() {
		if err := server.Start(); err != nil {
			t.Fatal(err)
		}
	})
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
	})
	count := func(word string) int {
		text, _ := os.ReadFile(log)
		return bytes.Count(text, []byte(word))
	}
	steady.Until(t, "distccd listens", func() bool { return count("listening on") > 0 })
	return func() int { return count("COMPILE_OK") }
}
