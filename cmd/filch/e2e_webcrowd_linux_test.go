//go:build system

package main

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/filchsched/filch/cmd/filch/page"
	"github.com/filchsched/filch/internal/control"
)

// visit opens the page of a crowd at 1280 by 720.
func (b *browser) visit(t *testing.T, c *crowd) {
	t.Helper()
	const token = "a-token-of-a-test"
	s := httptest.NewServer(page.New(control.NewBrowser(token, true), c))
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Config.Close()
	})
	b.size(t, 1280)
	b.call(t, "Page.navigate", map[string]any{"url": dashboardURL(s.Listener.Addr(), token)}, nil)
}

// filter sets the filter.
func (b *browser) filter(t *testing.T, text string) {
	t.Helper()
	b.eval(t, fmt.Sprintf("(f => { f.value = %q; f.oninput() })(document.getElementById('find'))", text))
}

// lacks fails the test if the text of an element contains something.
func (b *browser) lacks(t *testing.T, element, text string) {
	t.Helper()
	if is, _ := b.eval(t, fmt.Sprintf("document.querySelector(%q).textContent", element)).(string); strings.Contains(is, text) {
		t.Errorf("%s shows %q: %q", element, text, is)
	}
}

// TestThePageWithAThousandNodes has a strip for each, also for those without the label that groups them, and says how many were not asked.
func TestThePageWithAThousandNodes(t *testing.T) {
	t.Parallel()
	b, c := startBrowser(t), newCrowd(1000)
	c.work.Unasked = 36
	b.visit(t, c)
	b.shows(t, "h1", "of 32,000 cores are busy.")
	b.shows(t, ".lead", "Nothing failed and no node was lost in the last day.")
	b.shows(t, "#foot", "36 more were not asked")
	b.shows(t, ".group:last-child", "no rack")
	if n := b.eval(t, "document.querySelectorAll('.strips svg, canvas.strip').length"); n != 1000.0 {
		t.Errorf("%v strips", n)
	}
	b.eval(t, "document.querySelector('.chart').focus()")
	b.press(t, "ArrowDown", "ArrowRight")
	b.shows(t, ".story", "compute-002")
	b.press(t, "3")
	for filter, name := range map[string]string{"compute-007": "compute-007", "000042": "compute-042"} { // a name, the end of an ID
		b.filter(t, filter)
		b.shows(t, "table[aria-label=Nodes] tbody tr:only-child", name)
	}
}

// TestThePageCountsBusyCoresFromRunningTasks, so that its headline agrees with its chart although gossip is older.
func TestThePageCountsBusyCoresFromRunningTasks(t *testing.T) {
	t.Parallel()
	b, c := startBrowser(t), newCrowd(20)
	c.members = c.members[:10] // each of these runs one task on eight cores, and announces another load
	b.visit(t, c)
	b.shows(t, "h1", "80 of ")
}

// TestThePageDividesSharedCoresAmongJobs, so that the jobs never seem to use more cores than the cluster has.
func TestThePageDividesSharedCoresAmongJobs(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	for _, test := range []struct {
		reported, shown [2]float64
	}{
		{reported: [2]float64{240, 160}, shown: [2]float64{192, 128}},
		{reported: [2]float64{24, 0.5}, shown: [2]float64{24, 0.5}},
	} {
		c := newCrowd(20)
		c.members = c.members[:10] // these have 320 cores
		for k, cores := range test.reported {
			c.work.Nodes[k].Jobs[0].Share = &control.Share{Cores: cores, FairCores: 160}
		}
		b.visit(t, c)
		for _, cores := range test.shown {
			b.shows(t, "table[aria-label=Jobs]", fmt.Sprintf("%v cores, fair share 160", cores))
		}
	}
}

// TestThePageShowsStealsByRack in a cluster that is too large for one request, and tells a user's number from a count.
func TestThePageShowsStealsByRack(t *testing.T) {
	t.Parallel()
	b, c := startBrowser(t), newCrowd(44)
	job := &c.work.Nodes[0].Jobs[0]
	job.User, job.Tenant = "0", ""
	b.visit(t, c)
	b.shows(t, ".open .legend", "user 0: 2,815")
	b.shows(t, ".steals .arcs", "rack r02 took 200 tasks from rack r01")
	b.shows(t, ".steals", "The steals of 4 nodes are not known")
	b.checkLooks(t, "steals")
}

// TestThePageShowsTroubleFirst with a quarter of 400 nodes gone and more trouble of each kind than has room, and
// answers what an operator asks next. The last day's trouble must be visible without scrolling, and a failure's output
// must be one click away. A value that a node does not report must appear as unknown, and not as zero.
func TestThePageShowsTroubleFirst(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	b.visit(t, newCrowd(400).broken(9))
	b.shows(t, "h1", "100 of 400 nodes are gone, and 10 jobs had failures.")
	for _, says := range []string{"all of r07, r08, r09 and r10, 14 of r11", "312 failed", "exit 137: “out of memory”", "home is gone", "disk is filling", "slow", "not answer", "were gone", "cordoned"} {
		b.shows(t, "h1 + .lead + .trouble", says)
	}
	bottom := "(band => { band.hidden = false; band.firstChild.textContent = 'old'; return document.querySelector('.trouble').getBoundingClientRect().bottom })(document.getElementById('band'))"
	if px := b.eval(t, bottom).(float64); px > 720 {
		t.Errorf("trouble ends %v px down", px)
	}
	b.checkLooks(t, "now")
	b.click(t, ".trouble", "Output")
	b.shows(t, "#out", "loading scene\nout of memory\n")
	b.checkLooks(t, "a failure")
	b.listsJobs(t)
	b.listsNodes(t)
	b.showsANode(t)
	if len(b.troubles) > 0 {
		t.Errorf("the browser complains: %s", strings.Join(b.troubles, "\n"))
	}
	b.eval(t, "(timeout => { AbortSignal.timeout = ms => timeout(ms / 40) })(AbortSignal.timeout.bind(AbortSignal)); location.hash = '#/job/frozen%2F1.1'")
	b.shows(t, ".lead", "frozen: no answer within 8 s")
}

// listsJobs checks estimates, users and tenants, and the jobs of dead homes.
func (b *browser) listsJobs(t *testing.T) {
	t.Helper()
	b.press(t, "2")
	b.shows(t, "table[aria-label='Failed jobs']", "ci/test-race-8")
	b.shows(t, "table[aria-label=Jobs]", "35–50 min left")
	b.shows(t, "table[aria-label=Jobs] .lost", "12,000 of 60,000home is gone")
	b.checkLooks(t, "jobs")
	b.filter(t, "u1042")
	b.shows(t, "table[aria-label=Jobs] tbody tr:only-child", "u1042 · lab/vision")
	b.lacks(t, "table[aria-label=Jobs] tbody", "left") // its home has a figure, and no range
	b.press(t, "Escape", "1")
	b.shows(t, ".use", "lab/visionu1042 and 1 more1,005,608127,049")
	b.shows(t, ".use", "The totals do not include tasks that ran on storage-heavy-frankfurt-400.")
	b.click(t, ".open", "ops: 635")
	b.shows(t, "table[aria-label=Jobs] tbody tr:only-child", "nightly-etl") // not those of devops
	b.shows(t, ".trouble", "312 failed")
	b.press(t, "Escape")
}

// listsNodes sorts nodes. Those of an earlier release have no figures, which is not zero.
func (b *browser) listsNodes(t *testing.T) {
	t.Helper()
	const first = "table[aria-label=Nodes] tbody tr"
	b.press(t, "3")
	b.shows(t, "table[aria-label='Commands that use the most memory'] tbody tr", "105 GiB")
	for _, c := range [][2]string{{"Speed", "0.41×"}, {"Speed ↑", "1.07×"}, {"Free disk", "18 GiB"}, {"Memory in use", "109 of 128 GiB"}, {"CPU", "100 %"}, {"GPUs and their holders", "–7 sweep-lr lab/text"}} {
		b.click(t, ".nodes", c[0])
		b.shows(t, first, c[1])
	}
	b.checkLooks(t, "nodes")
	b.filter(t, "frankfurt-400")
	b.shows(t, first, "of 32unknownunknownunknownunknowngpu=0-1: holders unknown")
	b.shows(t, ".hungry", "No data from storage-heavy-frankfurt-400.")
	b.filter(t, "gpu-262")
}

// showsANode looks at what the node that the filter has left ran, lately and hours ago.
func (b *browser) showsANode(t *testing.T) {
	t.Helper()
	b.click(t, ".nodes", "gpu-262")
	b.press(t, "Escape")
	b.shows(t, ".history tbody tr:last-child", "nightly-etletl · ops")
	b.shows(t, ".history tbody tr:last-child", "403 tasks3 failed")
	b.checkLooks(t, "a node")
	b.eval(t, "(e => { e.value = new Date(Date.now() - 5 * 3600e3).toTimeString().slice(0, 5); e.dispatchEvent(new Event('change')) })(document.getElementById('around'))")
	b.shows(t, ".history tbody tr:only-child", "sweep-lr")
	b.shows(t, ".runs-now", "blastp")
	const whole = "(c => c.bars.some(([b, [, top, , height]]) => b.state === 'failed' && height > 2 && top + height <= c.clientHeight))(document.querySelector('canvas.strip'))"
	if b.eval(t, whole) != true {
		t.Error("a task that failed in a row beyond the node's cores is clipped")
	}
}
