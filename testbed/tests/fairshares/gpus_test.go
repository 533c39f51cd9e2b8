//go:build system && linux

package fairshares

import (
	"math"
	"testing"
	"time"
)

// These are the home nodes of a cluster with GPUs, as values of load.home.
const (
	laptop1 = iota
	laptop2
	server1
	server2
)

// TestRealNodesShareGPUsFairly checks that each job gets an equal part of the time of four GPUs, within a tenth of that
// part, and that the GPUs are at least 90 % busy.
func TestRealNodesShareGPUsFairly(t *testing.T) {
	isolated(t, func(t *testing.T, program string) {
		from := func(home int) load { return load{home: home, gpus: 1, length: 2 * time.Second} }
		equal := []int{2, 2}
		for _, c := range []struct {
			name  string
			gpus  []int
			loads []load
		}{
			{"one server", equal, []load{from(server1), from(server1)}},
			{"two servers", equal, []load{from(server1), from(server2)}},
			{"server, then laptop", equal, []load{from(server1), from(laptop1)}},
			{"laptop, then server", equal, []load{from(laptop1), from(server1)}},
			{"one laptop", equal, []load{from(laptop1), from(laptop1)}},
			{"two laptops", equal, []load{from(laptop1), from(laptop2)}},
			{"three jobs", equal, []load{from(server1), from(laptop1), from(laptop2)}},
			{"unequal servers", []int{3, 1}, []load{from(server1), from(laptop1)}},
			{"1 s and 10 s", equal, []load{{home: server1, gpus: 1, length: time.Second}, {home: laptop1, gpus: 1, length: 10 * time.Second}}},
		} {
			sideBySide(t, "GPUs: "+c.name, func(t *testing.T) {
				cluster := startCluster(t, uniform(program), c.gpus...)
				var runs []*run
				for _, l := range c.loads {
					runs = append(runs, cluster.start(t, l))
					time.Sleep(headStart)
				}
				begin := uptime(t)
				time.Sleep(2 * window)
				parts, busy := make([]float64, len(runs)), 0.0
				for i, r := range runs {
					parts[i] = r.timeline(t).mean(begin, begin+2*window.Seconds())
					busy += parts[i]
				}
				for i := range parts {
					parts[i] *= 100 / busy
					if math.Abs(parts[i]*float64(len(parts))-100) > 10 {
						t.Errorf("job %d has %.1f %% of the GPU time", i+1, parts[i])
					}
				}
				t.Logf("RESULT %s: %.1f %% of the GPU time; the GPUs are %.1f %% busy", c.name, parts, 100*busy/4)
				if busy < 0.9*4 {
					t.Error("the GPUs are less than 90 % busy")
				}
			})
		}
	})
}

// TestRealWideAndUrgentTasksStartSoon checks that a task for both GPUs of a server starts within five seconds beside a
// filler, and otherwise within five seconds after the running tasks have ended.
func TestRealWideAndUrgentTasksStartSoon(t *testing.T) {
	isolated(t, func(t *testing.T, program string) {
		const allowance, length = 5 * time.Second, 4 * time.Second
		for name, c := range map[string]struct {
			first load
			limit time.Duration
		}{
			"wide behind a server's job":      {load{home: server1, gpus: 1, length: length}, length + allowance},
			"wide behind a laptop's job":      {load{home: laptop1, gpus: 1, length: length}, length + allowance},
			"urgent beside a server's filler": {load{home: server1, gpus: 1, length: time.Hour, nice: 19, yield: "requeue"}, allowance},
			"urgent beside a laptop's filler": {load{home: laptop1, gpus: 1, length: time.Hour, nice: 19, yield: "requeue"}, allowance},
		} {
			sideBySide(t, "GPUs: "+name, func(t *testing.T) {
				cluster := startCluster(t, uniform(program), 2, 2)
				cluster.start(t, c.first)
				var waits []float64
				for home := range server2 + 1 {
					time.Sleep(headStart)
					submitted := uptime(t)
					r := cluster.start(t, load{home: home, gpus: 2, tasks: 1, length: time.Second / 10})
					select {
					case <-r.exited:
					case <-time.After(window):
					}
					tasks := r.timeline(t)
					if len(tasks) == 0 || tasks[0].start-submitted > c.limit.Seconds() {
						t.Fatalf("the task that node %d submitted at %.1f has not started within %v: %v", home, submitted, c.limit, tasks)
					}
					waits = append(waits, tasks[0].start-submitted)
				}
				t.Logf("RESULT %s: it starts after %.1f s, from each laptop and each server", name, waits)
			})
		}
	})
}
