package main

import (
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A node's waiting times are those of queueing theory, within three standard errors of the measurement.
func TestWaitingTimesAreThoseOfTheory(t *testing.T) {
	for _, load := range []float64{0.5, 0.8} {
		want := erlangC(servers, load, service)
		got, err := measure(load, 60_000, 1)
		if err > want/10 || (got-want).Abs() > 3*err {
			t.Errorf("at a load of %.1f tasks wait %v ± %v, theory says %v", load, got, err, want)
		}
	}
}

func TestErlangC(t *testing.T) {
	// One server is M/M/1: load ÷ (1 − load). For two servers tables say 1/3 of the service time at a load of 1/2.
	for _, c := range []struct {
		servers int
		want    time.Duration
	}{{1, time.Second}, {2, time.Second / 3}} {
		if got := erlangC(c.servers, 0.5, time.Second); (got - c.want).Abs() > time.Microsecond {
			t.Errorf("%d servers: %v, want %v", c.servers, got, c.want)
		}
	}
}

// Package fair divides each workload by weight and dominant resource, without idle cores.
func TestTenantsOfEveryWorkloadGetTheirShare(t *testing.T) {
	for _, load := range workloads() {
		if f := simulate(load, ours(), 1, 3*time.Hour); f.fairness < 0.99 || f.busy < 0.98 {
			t.Errorf("%s: Jain's index is %.3f with %.2f of the cores busy", load.what, f.fairness, f.busy)
		}
	}
}
