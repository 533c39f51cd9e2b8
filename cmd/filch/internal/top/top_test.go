package top

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
)

// busyCluster is more than small screens hold.
func busyCluster() clusterState {
	began := time.Unix(1_000_000, 0)
	v := clusterState{now: began.Add(10 * time.Minute)}
	v.members.receivedAt, v.work.receivedAt = v.now, v.now
	for i := range 12 {
		m := control.Member{Name: fmt.Sprintf("web%d", i), State: control.StateAlive, Cores: 4, FreeCores: new(i % 5), Load: &control.Load{QueuedCoreSeconds: float64(i), Surplus: i == 2}}
		m.Gauges = &control.Gauges{CPUPercent: new(i * 9), MemoryBytes: int64(1+i*7%12) << 30, MemoryFreeBytes: 4 << 30, DiskFreeBytes: int64(90+i) << 30, DiskSizeBytes: 1 << 40, Speed: new(1.0)}
		switch i {
		case 0:
			m.Gauges.Devices = []control.HeldDevice{{Name: "gpu=0", Held: true, Job: "sky", For: "lab"}, {Name: "gpu=1"}, {Name: "gpu=2", Held: true, Job: "sky", For: "lab"}}
		case 1:
			m.Cordoned = true
		case 3:
			m.State = control.StateFailed
		case 4:
			m.FreeCores, m.Load, m.Gauges = nil, nil, nil
		case 5:
			m.Cores, *m.FreeCores = 200, 150
		case 6:
			m.Gauges.Speed, m.Gauges.Slow = new(0.4), true
		case 7:
			m.Gauges.DiskFreeBytes, m.Gauges.DiskFilling, m.Gauges.DiskFullSeconds = 200<<30, true, new(7200.0)
		}
		m.ID = m.Name
		v.members.value = append(v.members.value, m)
	}
	v.activity.value = map[string]control.Activity{"web0": {
		Node: "web0",
		Jobs: []control.ActiveJob{{ID: "x/1.4", Name: "sky-stack", Level: "self"}, {ID: "x/1.8", Runs: "thumb", Level: "zone"}, {ID: "x/1.9", Name: "far", Level: "remote"}},
		Running: []control.ActiveTask{
			{Job: 1, Runs: "thumb a.png", Cores: [][2]int{{0, 1}}, MemoryBytes: 9 << 20}, {Job: 0, Task: 7, Runs: "stack 7", Cores: [][2]int{{1, 1}}, MemoryBytes: 3 << 30, Devices: []string{"gpu=0"}},
			{Job: 0, Task: 8, Runs: "stack 8", Cores: [][2]int{{2, 1}}}, {Job: 2, Runs: "far", Cores: [][2]int{{2, 1}}, FrozenFor: "lab"},
		},
	}}
	v.work.value.Nodes = []control.Work{
		{Node: "web0", Jobs: []control.Job{
			{ID: "x/1.4", Name: "sky-\x1b[2Jstack", State: control.JobRunning, Tasks: 4800, Done: 3124, Failed: 3, LeftRange: &[2]float64{240, 420}, User: "ann", Tenant: "lab"},
			{ID: "x/1.3", Runs: "gzip", State: control.JobPaused, Tasks: 16, Paused: "its node ended three times"},
			{ID: "x/1.2", Name: "a" + strings.Repeat("天の川", 30) + "s-17", State: control.JobRunning, Tasks: 1},
		}},
		{Node: "laptop", Runs: []control.Run{{ID: "run-0123456789abcdef", Name: "run", Runs: "convert {} {.}.jpg", Tasks: 40, Done: 10, Running: 2,
			Share: &control.Share{Cores: 2.04, FairCores: 7.96, Behind: "the jobs of web0"}}}},
	}
	v.failures.value = render.ExplainedFailures{Failures: control.Failures{
		Jobs: []control.FailedJob{{
			Job: control.Job{ID: "web0/1.1", Name: "nightly", State: control.JobFailed, Tasks: 20, Failed: 2, Ended: &began}, Home: "web0", Last: began, Outputs: true,
			First: []control.Task{{ID: "web0/1.1/5", Index: 5, Exit: new(3), Host: "web2"}},
		}},
		Lost: []control.LostNode{{Node: "web3", NodeID: "web3", At: began, Jobs: []control.Job{{ID: "web3/2.1", Name: "orphan", State: control.JobRunning, Tasks: 90, Done: 30}}}},
	}, LastOutputLines: map[string]string{"web0/1.1/5": "no such table"}}
	return v
}

// A topUser presses keys, and waits for what they ask of the node.
type topUser struct {
	*testing.T
	m topModel
}

func watching(t *testing.T, width, height int) *topUser {
	return &topUser{t, topModel{ctx: t.Context(), cluster: busyCluster(), width: width, height: height}}
}

func (u *topUser) gets(msg tea.Msg) {
	next, _ := u.m.Update(msg)
	u.m = next.(topModel)
}

func (u *topUser) presses(keys string) {
	for _, key := range strings.Fields(keys) {
		if asks := u.m.handleKey(key); asks != nil {
			u.gets(asks())
		}
	}
}

func (u *topUser) screen() string { return ansi.Strip(u.m.View().Content) + "\n" }

// sees wants texts on the screen, in this order.
func (u *topUser) sees(texts ...string) {
	u.Helper()
	rest, found := u.screen(), false
	for _, text := range texts {
		if _, rest, found = strings.Cut(rest, text); !found {
			u.Fatalf("no %q, of %q, in\n%s", text, texts, u.screen())
		}
	}
}

// TestTopFitsAnyScreen: each size has its drawing in testdata; with -update they are written anew.
func TestTopFitsAnyScreen(t *testing.T) {
	for _, size := range [][2]int{{20, 4}, {40, 10}, {80, 24}, {200, 50}} {
		got, path := watching(t, size[0], size[1]).screen(), fmt.Sprintf("testdata/%dx%d.txt", size[0], size[1])
		if *update {
			os.WriteFile(path, []byte(got), 0o644)
		}
		if want, err := os.ReadFile(path); string(want) != got {
			t.Errorf("%v: %v\n%s", size, err, got)
		}
	}
}

// TestTopShowsTheChosenRow on a screen that has no room for all, and draws nothing beyond the screen.
func TestTopShowsTheChosenRow(t *testing.T) {
	for _, size := range [][2]int{{1, 1}, {30, 5}, {60, 10}, {80, 24}} {
		u := watching(t, size[0], size[1])
		for range 30 {
			u.presses("down")
			lines := u.m.screenLines()
			chosen := slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, "> ") })
			if len(lines) != size[1] || size[1] > 1 && !chosen || slices.ContainsFunc(lines, func(l string) bool { return ansi.StringWidth(l) > size[0] }) {
				t.Fatalf("%v, row %q:\n%s", size, u.m.screen.selectedRowID, u.screen())
			}
		}
	}
}

// TestTopActsAfterAY: a key asks with the job's name and count, also beside a long name, and any other key than y drops the question.
func TestTopActsAfterAY(t *testing.T) {
	u := watching(t, 80, 24)
	u.presses("tab tab x")
	u.sees("Cancel job sky-?[2Jstack with 1673 of 4800 tasks unfinished?\n= filch cancel web0/1.4   y confirms")
	u.presses("n")
	u.sees("nothing was changed")
	u.presses("R")
	u.sees("3 tasks that failed?\n= filch retry --state failed web0/1.4 ")
	u.presses("enter down down x")
	u.sees("Cancel job a天の川", "s-17 with 1 of 1 task unfinished?\n")
	u.presses("x down x")
	u.sees("press Ctrl-C in its terminal")
	u.presses("tab d")
	u.sees("= filch drain web0 ")
	u.presses("q down c")
	u.sees("= filch uncordon web1 ")
	if u.m.handleKey("y") == nil {
		t.Error("y does nothing")
	}
}

// TestTopKeepsWhatIsChosen when jobs come and go: a key is for what the user looks at.
func TestTopKeepsWhatIsChosen(t *testing.T) {
	u := watching(t, 120, 40)
	u.presses("tab tab")
	u.gets(clusterUpdateMsg(func(v *clusterState) {
		v.work.value.Nodes[0].Jobs = slices.Insert(v.work.value.Nodes[0].Jobs, 0, control.Job{ID: "x/1.5", Tasks: 1})
	}))
	u.presses("x")
	u.sees("= filch cancel web0/1.4 ")
	u.gets(clusterUpdateMsg(func(v *clusterState) { v.work.value.Nodes[0].Jobs = v.work.value.Nodes[0].Jobs[:1] }))
	u.sees("= filch cancel web0/1.4 ")
	if u.presses("n x"); u.m.pendingAction != nil {
		t.Errorf("x is for another job:\n%s", u.screen())
	}
}

func TestTopSortsAndFinds(t *testing.T) {
	u := watching(t, 120, 50)
	u.presses("tab tab tab s s s")
	u.sees("CPU↓", "\n  web11 ", "\n  web10 ", "\n> web0 ", "\n  web4 ")
	u.presses("s r")
	u.sees("MEMORY↑", "\n  web4 ", "\n> web0 ", "\n  web7 ", "\n  web5 ")
	u.presses("/ W e b 1 1 enter")
	if u.sees("\n  web11 "); strings.Contains(u.screen(), "web10") {
		t.Errorf("a row without the text is shown:\n%s", u.screen())
	}
	u.presses("esc enter")
	u.sees("web0: running commands", "stack 7", "3.0G", "gpu=0", "thumb a.png")
}

// TestTopSaysHowOldItsFiguresAre within five seconds, also if the node is frozen and no request fails.
func TestTopSaysHowOldItsFiguresAre(t *testing.T) {
	u := watching(t, 80, 24)
	read := u.m.cluster.now
	if u.gets(tickMsg(read.Add(3 * time.Second))); strings.Contains(u.screen(), "NO ANSWER") {
		t.Errorf("fresh figures count as old:\n%s", u.screen())
	}
	u.gets(tickMsg(read.Add(4 * time.Second)))
	u.sees("cores busy", "\nNO ANSWER from the node; this data is 4s old\n")
	u.gets(tickMsg(read.Add(75 * time.Second)))
	u.gets(clusterUpdateMsg(func(v *clusterState) { v.members.err = errors.New("gone") }))
	u.sees("this data is 1m15s old: gone\n")
	u.gets(clusterUpdateMsg(func(v *clusterState) { v.members.receivedAt, v.members.err = v.now, nil }))
	u.sees("NO ANSWER about jobs for 1m15s")
}

var update = flag.Bool("update", false, "rewrite the drawings in testdata")

// TestNodesInTroubleSortFirst, and nodes without the figure last. A terminal of 80 columns has the figures, and the holder of each GPU.
func TestNodesInTroubleSortFirst(t *testing.T) {
	for order, first := range map[render.NodeOrder]string{"speed": "web6", "cpu": "web11", "memory": "web5", "disk": "web7", "gpus": "web0"} {
		members := busyCluster().members.value
		if order.Sort(members); members[0].Name != first || order != "gpus" && members[10].Name+members[11].Name != "web3web4" {
			t.Errorf("--sort %s:\n%s", order, render.Page{}.NodeTable(members))
		}
	}
	table := render.Page{Width: 80}.NodeTable(busyCluster().members.value)
	for _, want := range []string{
		`web6 +alive +4 +1 +6s +0\.40! +54% +7\.0G/11G +96G +-`, `gpu=0,2 +web0 +sky +lab`, `gpu=1 +web0 +free +-`, `the disk of web7 is filling up: 200G of 1\.0T free, full in about 2\.0h`,
	} {
		if !regexp.MustCompile(`(?m)^` + want + `$`).MatchString(table) {
			t.Errorf("no %s in\n%s", want, table)
		}
	}
}

// TestTopActsOnOneTask and lets the home node search the tasks, of which it has only one page.
func TestTopActsOnOneTask(t *testing.T) {
	u := watching(t, 120, 40)
	u.m.screen = *newTasksScreen(&control.Job{ID: "web0/1.4", Name: "sky"}, "")
	page := []control.Task{{Index: 3, State: control.TaskRunning}, {Index: 4, State: control.TaskCancelled, Ended: new(time.Now())}}
	u.gets(detailResult{query: u.m.screen.detailQuery, receivedAt: u.m.cluster.now, job: control.JobDetail{Job: control.Job{ID: "web0/1.4"}, Page: page}})
	u.presses("x")
	u.sees("Cancel task 3 of sky?\n= filch cancel web0/1.4/3 ")
	u.presses("n down R")
	u.sees("= filch retry web0/1.4/4 ")
	u.presses("n /")
	if u.m.handleKey("7") == nil || u.m.screen.find != "7" {
		t.Errorf("the query is %+v", u.m.screen.detailQuery)
	}
}

func TestTopCallsADelayedJobScheduled(t *testing.T) {
	u := watching(t, 200, 50)
	u.m.cluster.work.value.Nodes[0].Jobs[1].Begins = new(time.Now())
	u.sees("gzip", "scheduled")
}

func TestTheCoresOfALostNodeAreNotCounted(t *testing.T) {
	var v clusterState
	v.members.value = []control.Member{{State: control.StateAlive, Cores: 2, FreeCores: new(1)}, {State: control.StateFailed, Cores: 4}}
	if line := v.summaryLine(); !strings.Contains(line, "1 of 2 cores busy") {
		t.Errorf("the summary is %q", line)
	}
}
