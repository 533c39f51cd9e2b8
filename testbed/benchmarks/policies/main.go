// Command policies compares ways to divide a node among tenants, on the same tasks in virtual time: lottery and stride scheduling
// (Waldspurger), a multi-level feedback queue, max-min fairness, dominant resource fairness (Ghodsi et al.), and package exec/fair. It also
// compares the waiting times of steal/core with queueing theory (Erlang C).
//
// No way preempts a task, as commands run to their end: each chooses the tenant of the next task. A task that lacks cores collects them; one
// that lacks memory or a GPU keeps no core idle. The k-th task of a tenant takes equally long under all of them.
//
//	go run ./testbed/benchmarks/policies
//
// What it shows: all keep the cores busy. Only exec/fair and a lottery with compensation tickets divide by weight to the third digit, and the lottery lets
// short tasks wait longer. Ways that look at what runs now (max-min, DRF) let tasks for a scarce device wait less, as they
// never let a tenant make up for a time with less than its share.
//
// On the 16-core node, exec/fair reaches a Jain's index of 1.000 in all three workloads. When GPUs are scarce, short tasks wait
// 2.40 s on average with exec/fair, 0.93 s with DRF and 0.67 s with the lottery. On four cores at 50 to 90 % load, the waiting
// times of steal/core are within 3 % of Erlang C.
package main

import (
	"flag"
	"fmt"
	"os"
	"text/tabwriter"
	"time"
)

func main() {
	seed := flag.Uint64("seed", 1, "of all arrivals and lengths")
	length := flag.Duration("time", 10*time.Hour, "virtual time of each run")
	flag.Parse()
	t := tabwriter.NewWriter(os.Stdout, 0, 8, 2, ' ', tabwriter.AlignRight)
	for _, load := range workloads() {
		fmt.Fprintf(t, "%s\n\t\twaits, mean\twaits, 95 %%\tfairness\tcores busy\ttasks/min\t\n", load.what)
		for _, p := range policies(*seed) {
			f := simulate(load, p, *seed, *length)
			fmt.Fprintf(t, "\t%s\t%.2f s\t%.2f s\t%.3f\t%.0f %%\t%.0f\t\n", p.name, f.mean.Seconds(), f.high.Seconds(), f.fairness, 100*f.busy, f.perMinute)
		}
		t.Flush()
	}
	fmt.Fprintf(t, "\nsteal/core, %d cores, tasks of %v\n\t\tload\twaits\terror\tErlang C\t\n", servers, service)
	for _, load := range []float64{0.5, 0.7, 0.8, 0.9} {
		mean, err := measure(load, 400_000, *seed)
		fmt.Fprintf(t, "\t\t%.0f %%\t%.3f ms\t± %.3f ms\t%.3f ms\t\n", 100*load, ms(mean), ms(err), ms(erlangC(servers, load, service)))
	}
	t.Flush()
}

func ms(d time.Duration) float64 { return d.Seconds() * 1000 }
