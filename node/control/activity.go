package control

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// This file tells what nodes run, core by core. The node that is asked asks the others that the viewer names, since the viewer shows some of them at a time.

const (
	maxShown     = 32       // nodes of one request
	maxActivity  = 64 << 10 // bytes of a member's answer
	maxMirrored  = 256      // members that have an answer here
	forgotAfter  = time.Minute
	lookFor      = 2 * time.Second // until a node counts as silent: the viewer wants to see the others
	activityPath = "/" + Version + "/activity"
)

// Activity is what one node runs, and ran lately.
type Activity struct {
	Node    string       `json:"node"` // its name
	NodeID  string       `json:"node_id"`
	Cores   int          `json:"cores"`
	Jobs    []ActiveJob  `json:"jobs"`    // that the tasks belong to
	Running []ActiveTask `json:"running"` // now, the oldest first, at most 100
	More    int          `json:"more"`    // that run, beyond those
	Past    Past         `json:"past"`
	Use     *Use         `json:"use,omitempty"` // null: a node of an earlier release, or a brief answer
}

// Use is what is in use of a node's machine now, and which tasks have its devices.
type Use struct {
	CPUPercent      *float64 `json:"cpu_percent,omitempty"`       // of all its CPUs, by whatever runs there; null: not known
	MemoryBytes     int64    `json:"memory_bytes,omitempty"`      // in use by whatever runs there; 0: not known
	MemoryFreeBytes int64    `json:"memory_free_bytes,omitempty"` // that commands can still get
	Disks           []Disk   `json:"disks"`
	Devices         []Device `json:"devices"` // that the node has for tasks, by name
}

// A Disk is one that tasks or the node write to.
type Disk struct {
	For       string `json:"for"` // what is written there: DiskOfNode or DiskOfTasks; both are one entry if they are on one disk
	Path      string `json:"path"`
	FreeBytes int64  `json:"free_bytes"`
	SizeBytes int64  `json:"size_bytes"`
}

// What a Disk is for.
const (
	DiskOfNode  = "records and outputs of jobs" // the data directory
	DiskOfTasks = "temporary files"
)

// A Device is a GPU, or another thing with an index, and the task that has it.
type Device struct {
	Name   string `json:"name"`             // such as gpu=0
	Job    int    `json:"job"`              // index in Activity.Jobs of the task that has it; -1: none has
	Task   uint64 `json:"task"`             // index in that job
	Tenant string `json:"tenant,omitempty"` // that the task runs for
	Other  bool   `json:"other,omitempty"`  // another filch on the machine has it
}

// An ActiveJob is what tasks at a node belong to.
type ActiveJob struct {
	ID    string `json:"id"`            // HOME/START.NUMBER; of a run the name that nodes use among each other: see Run.Job
	Run   string `json:"run,omitempty"` // the run's ID, where its node is asked
	Name  string `json:"name"`
	Runs  string `json:"runs"`
	Home  string `json:"home"`  // name of the node
	Level string `json:"level"` // how far that is from the node that runs the tasks: as Member.Level

	User   string `json:"user,omitempty"` // as Job.User, like Tenant
	Tenant string `json:"tenant,omitempty"`
}

// An ActiveTask runs.
type ActiveTask struct {
	Job        int      `json:"job"`   // index in Activity.Jobs
	Task       uint64   `json:"task"`  // index in its job
	Tasks      uint64   `json:"tasks"` // with those that follow it in the same place
	Runs       string   `json:"runs"`  // the command, or the function
	RanSeconds float64  `json:"ran_seconds"`
	Cores      [][2]int `json:"cores"`                // that it has: the first, and how many from there on
	FrozenFor  string   `json:"frozen_for,omitempty"` // as Task.FrozenFor

	MemoryBytes int64    `json:"memory_bytes,omitempty"` // in use by the command and what it has started; 0: not known
	Devices     []string `json:"devices,omitempty"`      // that it has, such as gpu=0
}

// Past are attempts that have ended, in columns: entry i of each column is about the same attempt. They are in the order of their ends. Short ones in a row
// count as one.
type Past struct {
	WindowSeconds float64   `json:"window_seconds"` // none that ended before is told
	Ago           []float64 `json:"ago_seconds"`    // from its start until the answer
	Took          []float64 `json:"took_seconds"`
	Busy          []int     `json:"busy_percent"` // of that time; less than 100 if several had pauses between them
	Core          []int     `json:"core"`         // the first that it had
	Cores         []int     `json:"cores"`        // how many from there on
	Job           []int     `json:"job"`          // index in Activity.Jobs; -1: several
	Task          []uint64  `json:"task"`
	Tasks         []uint64  `json:"tasks"`
	States        string    `json:"states"` // a letter each: d(one), f(ailed), c(ancelled)
	Exit          []int     `json:"exit"`
}

// A PastAttempt is an entry of all columns of Past.
type PastAttempt struct {
	Ago, Took, Busy  float64 // in seconds
	Core, Cores, Job int
	Task, Tasks      uint64
	State            string // done, failed or cancelled
	Exit             int
}

// Add appends an attempt.
func (p *Past) Add(a PastAttempt) {
	const hundredths = 100 // a pixel is more
	round := func(seconds float64) float64 { return float64(int64(seconds*hundredths+0.5)) / hundredths }
	percent := 100
	if a.Took > 0 {
		percent = min(100, int(100*a.Busy/a.Took+0.5))
	}
	p.Ago, p.Took, p.Busy = append(p.Ago, round(a.Ago)), append(p.Took, round(a.Took)), append(p.Busy, percent)
	p.Core, p.Cores, p.Job = append(p.Core, a.Core), append(p.Cores, a.Cores), append(p.Job, a.Job)
	p.Task, p.Tasks, p.Exit = append(p.Task, a.Task), append(p.Tasks, a.Tasks), append(p.Exit, a.Exit)
	p.States += a.State[:1]
}

// Activities is the answer to GET /v1/activity.
type Activities struct {
	Nodes  []Activity `json:"nodes"`  // in the order of the request
	Silent []Silent   `json:"silent"` // that did not answer
}

// A mirror is the latest answer of a member, for all viewers.
type mirror struct {
	mu  sync.Mutex // held while the member is asked
	at  time.Time
	is  Activity
	err error
}

// mirrors are those of the members that viewers look at.
type mirrors struct {
	mu sync.Mutex
	of map[string]*mirror // by path and member; guarded by mu
}

// get returns the mirror of a member, and forgets those that no viewer has asked for lately.
func (m *mirrors) get(member string) *mirror {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.of[member] == nil {
		for name, old := range m.of {
			if old.mu.TryLock() {
				if time.Since(old.at) > forgotAfter || len(m.of) >= maxMirrored {
					delete(m.of, name)
				}
				old.mu.Unlock()
			}
		}
		if m.of == nil {
			m.of = make(map[string]*mirror)
		}
		m.of[member] = new(mirror)
	}
	return m.of[member]
}

func (s *Server) activity(w http.ResponseWriter, r *http.Request) error {
	names := r.URL.Query()["node"]
	path, here := activityPath, s.jobs.Activity
	if r.URL.Query().Get("brief") == "true" {
		path, here = activityPath+"?brief=true", s.jobs.BriefActivity
	}
	if len(names) == 0 || r.Header.Get(asMember) != "" {
		own, err := here(r.Context())
		return answer(w, Activities{Nodes: []Activity{own}, Silent: []Silent{}}, err)
	}
	if len(names) > maxShown {
		return badRequest("node: %d nodes are more than %d", len(names), maxShown)
	}
	defer patient(w)()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), lookFor) // other viewers get the answers, too
	defer cancel()
	found, errs := make([]Activity, len(names)), make([]error, len(names))
	AtOnce(len(names), askedAtOnce, func(i int) { found[i], errs[i] = s.activityOf(ctx, names[i], path, here) })
	all := Activities{Nodes: []Activity{}, Silent: []Silent{}}
	for i, err := range errs {
		if err != nil {
			all.Silent = append(all.Silent, Silent{clip(names[i]), err.Error()})
		} else {
			all.Nodes = append(all.Nodes, found[i])
		}
	}
	return answer(w, all, nil)
}

// activityOf returns what a member runs, as of the last seconds. Other members are asked for path; here answers for this node.
func (s *Server) activityOf(ctx context.Context, member, path string, here func(context.Context) (Activity, error)) (Activity, error) {
	way, err := s.backend.Way(member)
	if err != nil {
		return Activity{}, err
	}
	if way == nil {
		return here(ctx)
	}
	m := s.mirrors.get(path + " " + member)
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.at) > workKept {
		var all Activities
		if m.err = askMember(ctx, way, path, maxActivity, &all); m.err == nil && len(all.Nodes) == 1 {
			m.is = all.Nodes[0]
		}
		m.err, m.at = ifEarlier(m.err), time.Now()
	}
	return m.is, m.err
}

// Activities returns what nodes run, by name or ID, at most 32; without any, that of the node itself.
func (c *Client) Activities(ctx context.Context, nodes ...string) (all Activities, err error) {
	err = c.call(ctx, http.MethodGet, activityPath+"?"+url.Values{"node": nodes}.Encode(), &all)
	return all, err
}

// NameOrProgram returns the name of a job or run, or the first word of what it runs if its user gave none.
func NameOrProgram(name, runs string) string {
	const ofRuns = "run" // the default of --job
	if name = strings.TrimSpace(name); name != "" && name != ofRuns {
		return name
	}
	if runs == Private {
		return cmp.Or(name, runs)
	}
	program, _, _ := strings.Cut(strings.TrimSpace(runs), " ")
	return cmp.Or(program, name)
}
