//go:build system

package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/control"
)

// A crowd answers like a node of a large cluster, with invented figures in the types of the API. It does not change while it is asked.
type crowd struct {
	members  []control.Member
	work     control.AllWork
	failures control.Failures
}

const gigabyte = 1 << 30

var crowdJobs = []control.Job{
	{Name: "render-lighting-sequence-0420-final-v3", User: "render-bot", Tenant: "render", Tasks: 40000, Done: 24400, Running: 2815, LeftRange: &[2]float64{2130, 2950}},
	{Name: "blast-nr", User: "bio-batch", Tenant: "lab/bio", Tasks: 400000, Done: 124000, Running: 4456, LeftRange: &[2]float64{11400, 16200}},
	{Name: "nightly-etl", User: "etl", Tenant: "ops", Tasks: 20000, Done: 16600, Running: 635, LeftRange: &[2]float64{490, 700}},
	{Name: "train-vit-large-2026-12-21-baseline-seed-17", User: "u1042", Tenant: "lab/vision", Tasks: 960, Done: 480, Running: 337, LeftSeconds: new(633600.0)},
	{Name: "sweep-lr", User: "u1187", Tenant: "lab/text", Tasks: 2400, Done: 1056, Running: 239, LeftRange: &[2]float64{3600, 5700}},
	{Name: "assay-7", Runs: control.Private, Tasks: 5000, Done: 3300, Running: 297},
	{Runs: "make", User: "ci", Tenant: "devops", Tasks: 4000, Done: 2880, Running: 120, LeftRange: &[2]float64{20, 75}},
}

// newCrowd returns a healthy cluster in racks of 20. The last four nodes are of an earlier release, and have no labels.
func newCrowd(size int) *crowd {
	c := &crowd{work: control.AllWork{Silent: []control.Silent{}}, failures: control.Failures{Jobs: []control.FailedJob{}, Lost: []control.LostNode{}, Silent: []control.Silent{}}}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range size {
		m := crowdMember(i, size, random)
		if i >= size-4 {
			m.Gauges, m.Labels, m.Has = nil, nil, []string{"gpu=0-1"}
		}
		c.members = append(c.members, m)
	}
	for i, j := range crowdJobs {
		home := c.members[i*3]
		j.ID, j.State, j.Submitted = fmt.Sprintf("%s/1.%d", home.ID, i+1), control.JobRunning, time.Now().Add(time.Duration(i-90)*time.Minute)
		c.work.Nodes = append(c.work.Nodes, control.Work{Node: home.Name, NodeID: home.ID, Jobs: []control.Job{j}, Runs: []control.Run{}})
	}
	return c
}

// crowdMember has an ID with a part that looks like the name of another member.
func crowdMember(i, size int, random *rand.Rand) control.Member {
	pool, cores := []string{"compute", "compute", "compute", "gpu", "storage-heavy-frankfurt"}[5*i/size], 32
	g := &control.Gauges{StepSeconds: 20, DiskSizeBytes: 2000 * gigabyte, DiskFreeBytes: (400 + random.Int64N(1200)) * gigabyte, Speed: new(.94 + random.Float64()*.13)}
	g.MemoryBytes = (20 + random.Int64N(90)) * gigabyte
	g.MemoryFreeBytes = 128*gigabyte - g.MemoryBytes
	for range 30 {
		g.Busy = append(g.Busy, 100-random.IntN(70)*(random.IntN(12)/11))
	}
	g.CPUPercent = new(g.Busy[29] - random.IntN(20))
	for k, first := 0, random.IntN(9); k < 8 && pool == "gpu"; k++ {
		d := control.HeldDevice{Name: fmt.Sprint("gpu=", k), Held: true, Job: "sweep-lr", For: "lab/text"}
		if k < first {
			d.Job, d.For = "train-vit-large-2026-12-", "lab/vision"
		} else if k == 7 && i%2 == 0 {
			d = control.HeldDevice{Name: d.Name}
		}
		g.Devices = append(g.Devices, d)
	}
	return control.Member{
		ID: fmt.Sprintf("compute-007-%06d", i+1), Name: fmt.Sprintf("%s-%03d", pool, i+1), Self: i == 0, State: control.StateAlive, Level: "zone", OS: "linux", Arch: "amd64",
		Labels: map[string]string{"rack": fmt.Sprintf("r%02d", i/20+1), "pool": pool}, Cores: cores, FreeCores: new(cores - cores*g.Busy[29]/100), MemoryBytes: 128 * gigabyte, Gauges: g,
	}
}

// broken has a quarter of 400 nodes gone, and so many cases of each other kind of trouble.
func (c *crowd) broken(cases int) *crowd {
	now := time.Now()
	for i := 120; i < 220; i++ {
		m := &c.members[i]
		if i >= 212 {
			m = &c.members[(i-210)*37]
		}
		if m.State == control.StateFailed {
			m = &c.members[i]
		}
		m.State, m.FreeCores, m.Gone = control.StateFailed, nil, new(now.Add(-6*time.Minute))
		c.failures.Lost = append(c.failures.Lost, control.LostNode{Node: m.Name, NodeID: m.ID, At: *m.Gone})
	}
	for i := range cases {
		lost := &c.failures.Lost[i]
		lost.Jobs = []control.Job{{ID: lost.NodeID + "/1.1", Name: fmt.Sprint("index-crawl-", i), State: control.JobRunning, Tasks: 60000, Done: 12000}}
		full, slow, back := c.members[340+i].Gauges, c.members[80+i].Gauges, c.members[20+i]
		full.DiskFreeBytes, full.DiskFilling, full.DiskFullSeconds = 18*gigabyte, true, new(1500.0)
		slow.Speed, slow.Slow = new(.41), true
		c.failures.Lost = append(c.failures.Lost, control.LostNode{Node: back.Name, NodeID: back.ID, At: now.Add(-5 * time.Hour), Back: new(now.Add(-4 * time.Hour))})
		c.fail(control.Job{ID: fmt.Sprintf("%s/0.%d", c.members[0].ID, i), Name: fmt.Sprint("ci/test-race-", i), User: "ci", Tenant: "devops", State: control.JobFailed, Tasks: 180, Done: 179, Failed: 1, Submitted: now.Add(-4 * time.Hour), Ended: new(now.Add(-3 * time.Hour))}, 3*time.Hour)
		if i > 0 {
			c.members[40+i].Cordoned, c.members[50+i].State, c.members[60+i].Conflict = true, control.StateSuspect, "it speaks version 1 of the protocol"
		}
	}
	j := &c.work.Nodes[0].Jobs[0]
	j.Failed = 312
	c.fail(*j, 90*time.Second)
	return c
}

// fail records the failure of task 7 of a job as the latest one.
func (c *crowd) fail(j control.Job, ago time.Duration) {
	f := control.FailedJob{Job: j, Home: c.members[0].Name, HomeID: c.members[0].ID, Last: time.Now().Add(-ago), First: []control.Task{crowdFailure}, Outputs: true}
	c.failures.Jobs = slices.Insert(c.failures.Jobs, 0, f)
}

var crowdFailure = control.Task{Index: 7, Runs: "render --frame 7", State: control.TaskFailed, Exit: new(137), Host: "gpu-262", RanSeconds: 41}

// RoundTrip implements http.RoundTripper. The home of job "frozen/1.1" never answers.
func (c *crowd) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasPrefix(r.URL.Path, "/v1/jobs/frozen/") {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(c.answer(r))
	return w.Result(), err
}

func (c *crowd) answer(r *http.Request) any {
	output := control.Output{Task: crowdFailure, Stderr: []byte("loading scene\n\x1b[31mout of memory\x1b[0m\n")}
	switch path := strings.TrimPrefix(r.URL.Path, "/v1/"); {
	case path == "nodes":
		return control.Members{Nodes: c.members}
	case path == "work":
		return c.work
	case path == "failures":
		return c.failures
	case path == "activity":
		return c.activities(r.URL.Query()["node"])
	case path == "history":
		return c.history()
	case path == "usage":
		return control.Usage{Silent: []control.Silent{{Node: c.members[len(c.members)-1].Name}}, Rows: []control.Used{
			{Tenant: "lab/text", User: "u1187", CoreHours: 2047950, GPUHours: 90103}, {Tenant: "lab/vision", User: "u1042", CoreHours: 1000000, GPUHours: 127049},
			{Tenant: "lab/vision", User: "u1043", CoreHours: 5608}, {Tenant: "ops", User: "etl", CoreHours: 166370}, {Tenant: control.Private, CoreHours: 4211},
		}}
	case strings.HasSuffix(path, "/output"):
		return output
	case strings.HasSuffix(path, "/outputs"):
		return control.Outputs{Outputs: []control.Output{output}, Over: true}
	case path == "jobs":
		return control.Jobs{}
	default:
		k := slices.IndexFunc(c.failures.Jobs, func(j control.FailedJob) bool { return path == "jobs/"+j.ID })
		if k < 0 {
			return control.JobDetail{Job: c.work.Nodes[0].Jobs[0]}
		}
		return control.JobDetail{Job: c.failures.Jobs[k].Job, Page: []control.Task{crowdFailure}}
	}
}

// activities has one task on each node, with most of the memory that is in use there. Beyond the node's cores it has a task that failed.
func (c *crowd) activities(ids []string) control.Activities {
	all := control.Activities{Nodes: []control.Activity{}, Silent: []control.Silent{}}
	for _, m := range c.members {
		switch {
		case !slices.Contains(ids, m.ID):
		case m.Gauges == nil:
			all.Silent = append(all.Silent, control.Silent{Node: m.ID, Why: "it is of an earlier release"})
		default:
			a := control.Activity{Node: m.Name, NodeID: m.ID, Cores: m.Cores, Jobs: c.active()}
			a.Running = []control.ActiveTask{{Job: 1, Task: 5, Tasks: 1, Runs: "blastp -db nr -query chunk-" + m.Name + ".fa", RanSeconds: 75, Cores: [][2]int{{0, 8}}, MemoryBytes: m.Gauges.MemoryBytes - 4*gigabyte}}
			a.Past.Add(control.PastAttempt{Ago: 60, Took: 30, Busy: 30, Core: m.Cores, Cores: 1, Task: 7, Tasks: 1, State: control.TaskFailed, Exit: 137})
			a.Stolen = map[string]uint64{c.members[0].ID: 10}
			all.Nodes = append(all.Nodes, a)
		}
	}
	return all
}

func (c *crowd) active() (all []control.ActiveJob) {
	for _, w := range c.work.Nodes {
		j := w.Jobs[0]
		all = append(all, control.ActiveJob{ID: j.ID, Name: j.Name, Runs: j.Runs, Home: w.Node, Level: "zone", User: j.User, Tenant: j.Tenant})
	}
	return all
}

// history is the same for each node: blast-nr runs, nightly-etl ran an hour ago, and sweep-lr five hours ago.
func (c *crowd) history() control.Histories {
	ago := func(minutes time.Duration) time.Time { return time.Now().Add(-minutes * time.Minute) }
	return control.Histories{Silent: []control.Silent{}, Nodes: []control.History{{Since: ago(1440), Jobs: c.active(), Spans: []control.Span{
		{Job: 4, Tasks: 9, Start: ago(310), Seconds: 1200, State: control.TaskDone},
		{Job: 2, Tasks: 400, Start: ago(70), Seconds: 1200, State: control.TaskDone},
		{Job: 2, Task: 7, Tasks: 3, Start: ago(58), Seconds: 60, State: control.TaskFailed, Exit: 1},
		{Job: 1, Tasks: 1, Start: ago(25), Seconds: 1500, State: control.TaskRunning},
	}}}}
}
