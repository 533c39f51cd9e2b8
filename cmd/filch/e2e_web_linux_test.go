//go:build system

package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// webPage starts "filch web" beside a node and returns the URL that it prints.
func (p *upProcess) webPage(t *testing.T) (string, *exec.Cmd) {
	t.Helper()
	c := withoutNodeEnv(filch(t, "web", "--socket", p.socket))
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // see freeze
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Process.Kill()
		c.Wait()
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || !strings.HasPrefix(line, "http://127.0.0.1:") || !strings.Contains(line, "/#token=") {
		t.Fatalf("%q, %v", line, err)
	}
	return strings.TrimSpace(line), c
}

// flaws looks for text with too little contrast (WCAG AA), for what is wider than the window or than its place, and for buttons and links without a name.
const flaws = `(() => {
  const rgb = c => { const [r, g, b, a = 1] = c.match(/[\d.]+/g).map(Number); return [r, g, b, a] }
  const light = c => { const [r, g, b] = c.map(v => (v /= 255) <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4); return .2126 * r + .7152 * g + .0722 * b }
  const behind = e => { for (; e; e = e.parentElement) { const c = rgb(getComputedStyle(e).backgroundColor); if (c[3] === 1) return c } return [255, 255, 255] }
  const found = new Set(), walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
  while (walker.nextNode()) {
    const e = walker.currentNode.parentElement
    if (!walker.currentNode.data.trim() || !e.checkVisibility() || e.closest('script, noscript, option')) continue
    const style = getComputedStyle(e), a = light(rgb(style.color)), b = light(behind(e)), ratio = (Math.max(a, b) + .05) / (Math.min(a, b) + .05)
    if (ratio < 4.5 || style.opacity < 1) found.add('contrast ' + ratio.toFixed(2) + ': ' + walker.currentNode.data.slice(0, 40))
  }
  if (document.documentElement.scrollWidth > innerWidth) {
    const wide = [...document.querySelectorAll('main *')].filter(e => e.getBoundingClientRect().right > innerWidth && ![...e.children].some(c => c.getBoundingClientRect().right > innerWidth))
    found.add('it is ' + document.documentElement.scrollWidth + ' wide: ' + wide.map(e => e.outerHTML.slice(0, 90)).slice(0, 5).join(' '))
  }
  // Only a name may lose its middle, and in a wide window a command or a reason its end.
  for (const e of document.querySelectorAll('.page *, dialog[open], dialog[open] *')) {
    if (e.clientWidth > 0 && e.scrollWidth > e.clientWidth + 1 && !e.closest('.unseen, .mid > *, input, select' + (innerWidth > 800 ? ', .cut' : ''))) found.add('cut off: ' + e.outerHTML.slice(0, 120))
  }
  for (const e of document.querySelectorAll('button, a, input, select')) if (!e.labels?.length && !(e.textContent.trim() || e.ariaLabel)) found.add('no name: ' + e.outerHTML.slice(0, 80))
  return [...found].slice(0, 10).join('\n')
})()`

// checkLooks looks for flaws by day and by night, in wide and narrow windows.
func (b *browser) checkLooks(t *testing.T, view string) {
	t.Helper()
	for i, width := range []int{1440, 900, 390} {
		theme := []string{"light", "dark"}[i%2]
		b.eval(t, fmt.Sprintf("document.documentElement.dataset.theme = %q", theme))
		b.size(t, width)
		if found := b.eval(t, flaws); found != "" {
			t.Errorf("%s, %s, %d wide: %s", view, theme, width, found)
		}
	}
	b.size(t, 1280)
}

// oddName would run a script if it became markup, turns text around, and is too long for any column.
var oddName = "<img src=x onerror=window.broken=1> \u202eevil " + strings.Repeat("long", 30)

// TestThePageInABrowser goes over every view with three real nodes at work, by mouse and by keys, and acts. Each view
// must be readable in the light and the dark theme, and in a narrow window. Text from users must stay text. An action
// must show its command and need a second click.
func TestThePageInABrowser(t *testing.T) {
	nodes := startCluster(t, 3) // first: it waits for the test's turn, and the browser's time would run meanwhile
	b := startBrowser(t)
	dir := t.TempDir()
	args := []string{"--anywhere", "--name", oddName, "--as", "lab/vision", `echo "<b>first {}</b>"; while test ! -e ` + dir + `/{}; do sleep 0.1; done; echo last {}; exit {}`, ":::", "0", "1", "2", "3", "4"}
	submit := withoutNodeEnv(filch(t, append([]string{"submit", "--socket", nodes[0].socket}, args...)...))
	job, errs, code := finish(t, submit)
	if job = strings.TrimSpace(job); code != 0 {
		t.Fatal(errs)
	}
	b.size(t, 1280)
	url, web := nodes[1].webPage(t)
	b.call(t, "Page.navigate", map[string]any{"url": url}, nil)
	b.shows(t, "main", "3 of 3 cores are busy.") // not always the headline: this machine's disk may be filling
	if at := b.eval(t, "location.hash"); at != "#/" {
		t.Errorf("the URL still has the token: %v", at)
	}
	b.shows(t, "table[aria-label=Jobs]", "<img src=x onerror=window.broken=1> ?evil")
	b.shows(t, "table[aria-label=Jobs]", "0 of 5")
	b.shows(t, "table[aria-label=Jobs]", ", fair share 3")
	b.shows(t, "table[aria-label=Jobs]", " · lab/vision")
	b.eval(t, "document.querySelector('.chart').focus()")
	steady.Until(t, "the arrow keys have selected a task in the chart", func() bool {
		if b.eval(t, "document.querySelector('.story a') !== null") == true {
			return true
		}
		b.press(t, "ArrowDown")
		return false
	}, func() any { return b.eval(t, "document.querySelector('main').innerText") })
	b.shows(t, ".story", "echo \"<b>first")
	b.checkLooks(t, "now")
	b.click(t, "section", "As a table")
	b.shows(t, "table[aria-label='What runs now']", "n2")

	b.press(t, "3")
	b.shows(t, "table[aria-label=Nodes]", "n0")
	b.checkLooks(t, "nodes")
	b.press(t, "/", "n", "2")
	b.shows(t, ".lead", "The filter shows 1 node.")
	b.press(t, "Escape")
	b.shows(t, "table[aria-label=Nodes]", "n0")
	b.eval(t, "document.activeElement.blur()")
	b.press(t, "?")
	b.shows(t, "dialog[open]", "filter")
	b.checkLooks(t, "keys")
	b.press(t, "Escape")

	b.watchesOutput(t, job, dir)
	b.steers(t, job)
	b.press(t, "Escape", "1")
	b.shows(t, ".steals .arcs", " from n0")
	trace, errs, code := nodes[0].jobVerb(t, "trace", job)
	if code != 0 {
		t.Fatal(errs)
	}
	checkTraceFormat(t, []byte(trace))
	if b.eval(t, "window.broken === undefined && document.querySelectorAll('main img, main b').length === 0") != true {
		t.Error("a user's text became markup")
	}
	if len(b.troubles) > 0 {
		t.Errorf("the browser complains: %s", strings.Join(b.troubles, "\n"))
	}
	web.Process.Signal(os.Interrupt)
	if err := web.Wait(); err != nil {
		t.Errorf("filch web ends with %v", err)
	}
	b.shows(t, "#alert", `"filch web" does not answer: check that it is still running`)
}

// watchesOutput looks at a task while it runs and when it has ended.
func (b *browser) watchesOutput(t *testing.T, job, dir string) {
	t.Helper()
	b.eval(t, fmt.Sprintf("location.hash = '#/job/' + encodeURIComponent(%q) + '/0'", job))
	b.shows(t, "#out", "<b>first 0</b>\n")
	create(t, dir, "0")
	b.shows(t, "#out", "<b>first 0</b>\nlast 0\n")
	create(t, dir, "1")
	b.shows(t, "main", "1 failed")
	b.press(t, "1")
	b.shows(t, "h1", "1 job had failures")
	b.click(t, ".trouble", "Output")
	b.shows(t, "#out", "<b>first 1</b>\nlast 1\n")
	b.shows(t, "table[aria-label=Tasks] tbody", "failed")
	if rows := b.eval(t, "document.querySelectorAll('table[aria-label=Tasks] tbody tr').length"); rows != 1.0 {
		t.Errorf("%v tasks are listed as failed", rows)
	}
	b.checkLooks(t, "a job")
}

// steers acts on the job that is shown, and then on a node.
func (b *browser) steers(t *testing.T, job string) {
	t.Helper()
	_, short, _ := strings.Cut(job, "/")
	b.click(t, "main", "Cancel")
	b.shows(t, "dialog[open]", "filch cancel n0/"+short)
	b.checkLooks(t, "cancel")
	b.shows(t, "dialog[open] h2", "Cancel <img src=x")
	if buttons := b.eval(t, "[...document.querySelectorAll('dialog button')].map(b => b.textContent).join()"); buttons != "Keep it,Cancel 3 tasks" {
		t.Errorf("the dialog has the buttons %v", buttons)
	}
	b.press(t, "Enter")
	if b.eval(t, "document.querySelector('dialog').open") != false {
		t.Fatal("the harmless button does not have the focus")
	}
	b.shows(t, "main .lead", " running") // nothing has happened; a task that a busy node has lent on does not count as running at its home
	if lead := fmt.Sprint(b.eval(t, "document.querySelector('main .lead').textContent")); strings.Contains(lead, "cancelled") {
		t.Errorf("the harmless button has cancelled the job: %s", lead)
	}
	b.click(t, "main", "Cancel")
	b.press(t, "Tab", "Enter")
	b.shows(t, "dialog[open]", "The job is cancelled")
	b.press(t, "Escape")
	b.shows(t, "main .lead", "3 cancelled")

	b.eval(t, "location.hash = '#/jobs'")
	b.shows(t, "h1", "No job is in progress.")
	b.checkLooks(t, "jobs")
	b.eval(t, "location.hash = '#/nodes'")
	b.click(t, "main", "n2")
	b.click(t, "main", "Drain")
	b.shows(t, "dialog[open]", "filch drain n2")
	b.click(t, "dialog[open]", "Drain")
	b.shows(t, "dialog[open]", "The node is empty")
	b.press(t, "Escape")
	b.click(t, "main", "Uncordon")
	b.click(t, "dialog[open]", "Uncordon")
	b.shows(t, "dialog[open]", "The node can start tasks again.")
	b.press(t, "Escape")
	b.click(t, "main", "Cordon")
	b.press(t, "Escape")
	b.checkLooks(t, "a node")
}

// pinClock keeps the page's clock from going more than 4.75 s beyond the last answer, and its requests from timing out. What the page shows then, it shows within 5 s
// on a machine that is not overloaded: it checks four times a second. The time limits of requests start when unpin is called.
const pinClock = `import('/cluster.js').then(({ cluster }) => {
  const now = Date.now, timeout = AbortSignal.timeout
  Date.now = () => Math.min(now(), cluster.pulse.at + 4750)
  const timers = []
  AbortSignal.timeout = ms => { const c = new AbortController(); timers.push(() => setTimeout(() => c.abort(), ms)); return c.signal }
  window.unpin = () => { Date.now = now; AbortSignal.timeout = timeout; timers.forEach(start => start()) }
})`

// TestThePageSaysWhenItIsOld: when its node or its server is frozen or gone, it says which, and recovers by itself. The
// notice must appear within 5 s.
func TestThePageSaysWhenItIsOld(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := startBrowser(t)
	url, web := node.webPage(t)
	b.call(t, "Page.navigate", map[string]any{"url": url}, nil)
	for says, frozen := range map[string]*os.Process{"n0 does not answer: it is frozen": node.Process, `"filch web" does not answer: it is frozen`: web.Process} {
		b.shows(t, ".page:not(.stale)", "0 of 1 core is busy.")
		b.eval(t, pinClock)
		t.Cleanup(func() { frozen.Signal(syscall.SIGCONT) })
		freeze(t, frozen)
		b.shows(t, "#band:not([hidden])", "4 s old")
		b.shows(t, "main", "was busy.")
		b.eval(t, "unpin()")
		b.shows(t, "#alert", says)
		b.checkLooks(t, "frozen")
		frozen.Signal(syscall.SIGCONT)
	}
	b.shows(t, ".page:not(.stale)", "is busy.")
	node.Process.Kill()
	b.shows(t, "#alert", `n0 does not answer. If it has stopped`)
}
