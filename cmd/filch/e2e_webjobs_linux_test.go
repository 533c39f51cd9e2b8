//go:build system

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// This file checks that the dashboard and the verbs tell the truth about jobs and their tasks.

const (
	taskRows     = "table[aria-label=Tasks] tbody"
	openDialog   = "dialog[open]"
	nothingWrong = "Nothing failed and no node was lost"
)

// browse opens the dashboard of a node in a new browser.
func browse(t *testing.T, node *upProcess) *browser {
	t.Helper()
	b := startBrowser(t)
	b.size(t, 1280)
	url, _ := node.webPage(t)
	b.call(t, "Page.navigate", map[string]any{"url": url}, nil)
	b.shows(t, "main", "busy")
	return b
}

// openJob goes to the view of a job. rest is appended to its URL.
func (b *browser) openJob(t *testing.T, job, rest string) {
	t.Helper()
	b.eval(t, fmt.Sprintf("location.hash = '#/job/' + encodeURIComponent(%q) + %q", job, rest))
}

// confirm presses a button of the open dialog, waits for the result and closes the dialog.
func (b *browser) confirm(t *testing.T, button, result string) {
	t.Helper()
	b.click(t, openDialog, button)
	b.shows(t, openDialog, result)
	b.press(t, "Escape")
}

// shortID returns the part START.NUMBER of a job's ID.
func shortID(job string) string { return job[strings.LastIndexByte(job, '/')+1:] }

func TestThePageCancelsOneTask(t *testing.T) {
	nodes, dir := startCluster(t, 2), t.TempDir()
	b := browse(t, nodes[1])
	job := nodes[0].submitIn(t, dir, waitForGo, ":::", "a", "b")
	b.openJob(t, job, "/1")
	b.shows(t, "#out", "on b")
	b.click(t, ".output", "Cancel task")
	b.shows(t, openDialog, "filch cancel n0/"+shortID(job)+"/1")
	b.confirm(t, "Cancel task", "The task is cancelled")
	create(t, dir, "go")
	b.shows(t, ".lead", "1 of 2 tasks done, 1 cancelled")
}

func TestThePageSaysThatAJobHadAlreadyFinished(t *testing.T) {
	node, dir := startCluster(t, 1)[0], t.TempDir()
	b := browse(t, node)
	job := node.submitIn(t, dir, waitForGo, ":::", "a")
	b.openJob(t, job, "")
	b.click(t, "main > .acts", "Cancel")
	create(t, dir, "go")
	node.mustVerb(t, "wait", job)
	b.confirm(t, "Cancel 1 task", "already finished")
	node.mustPrint(t, "already finished", "cancel", job)
	node.mustPrint(t, "already finished", "cancel", job+"/0")
}

func TestThePageFindsFinishedJobsOfAllNodes(t *testing.T) {
	nodes := startCluster(t, 2)
	b := browse(t, nodes[0])
	job := nodes[1].submitted(t, "--anywhere", "--name", "elsewhere", "true")
	nodes[1].mustVerb(t, "wait", job, nodes[1].submitted(t, "--anywhere", "--name", "other", "true"))
	b.press(t, "2")
	for _, word := range []string{"elsewhere", job, "n1/" + shortID(job), shortID(job)} {
		b.filter(t, word)
		b.shows(t, ".ended tbody tr:only-child", "elsewhere")
		b.filter(t, "nothing-like-it")
		b.shows(t, ".ended", "No finished job matches the filter.")
	}
	b.filter(t, "elsewhere")
	b.click(t, ".ended", "elsewhere")
	b.shows(t, taskRows, "true") // the filter for jobs does not hide the tasks
}

// TestThePageFindsATask beyond the range that one request searches, and turns pages by the keyboard.
func TestThePageFindsATask(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	args := []string{"--anywhere", "--at", "+24h", "echo input-{}.png", ":::"}
	for i := range 25000 {
		args = append(args, fmt.Sprint(i+1))
	}
	b.openJob(t, node.submitted(t, args...), "")
	b.shows(t, taskRows, "input-1.png")
	b.eval(t, "[...document.querySelectorAll('.tasks button')].find(b => b.textContent === 'Next').focus()")
	for _, first := range []string{"input-101.png", "input-201.png"} {
		b.press(t, "Enter")
		b.shows(t, taskRows, first)
	}
	for _, input := range []string{"input-1717.png", "input-24001.png"} {
		b.filter(t, input)
		b.shows(t, taskRows+" tr:only-child", input)
	}
	b.filter(t, "input-0.png")
	b.shows(t, ".tasks", "No task matches the filter.")
}

func TestThePageSaysWhyATaskWaits(t *testing.T) {
	nodes, dir := startCluster(t, 2), t.TempDir()
	b := browse(t, nodes[0])
	nodes[0].mustVerb(t, "cordon", "n1")
	job := nodes[0].submitIn(t, dir, "--on", "n1", "true")
	b.shows(t, ".waits", "n1 is cordoned")
	b.lacks(t, ".waits", "--on")
	nodes[0].untilPrints(t, "is waiting: n1 is cordoned", "jobs", job)
	nodes[0].submitIn(t, dir, waitForGo, ":::", "a", "b")
	b.shows(t, ".waits", "cores: 1 of 1 on n0 in use by this job's other tasks")
	b.lacks(t, ".waits", "this node")
}

func TestThePageRetriesCancelledTasks(t *testing.T) {
	node, dir := startCluster(t, 1)[0], t.TempDir()
	b := browse(t, node)
	job := node.submitIn(t, dir, waitForGo, ":::", "a", "b")
	node.untilPrints(t, "on a", "logs", job)
	node.mustVerb(t, "cancel", job)
	b.openJob(t, job, "")
	b.shows(t, taskRows+" tr:last-child", "cancelled")
	if codes := b.eval(t, fmt.Sprintf("[...document.querySelectorAll(%q)].map(e => e.textContent).join('')", taskRows+" td:last-child")); codes != "" {
		t.Errorf("cancelled tasks have the exit codes %v", codes)
	}
	if out := node.mustVerb(t, "explain", job+"/0"); strings.Contains(out, "exit 0") {
		t.Errorf("a cancelled task has an exit code:\n%s", out)
	}
	create(t, dir, "go")
	b.click(t, "main > .acts", "Retry")
	b.confirm(t, "Retry", "resubmitted")
	b.click(t, ".retries", "1.2")
	b.shows(t, ".lead", "2 of 2 tasks done")
}

// TestThePageForgetsAFailureThatARetryHasRepaired, also in an earlier retry that failed, and after a restart.
func TestThePageForgetsAFailureThatARetryHasRepaired(t *testing.T) {
	node, dir := startCluster(t, 1)[0], t.TempDir()
	b := browse(t, node)
	job := node.submitIn(t, dir, "--name", "flaky", "test -e {}", ":::", ".", "a", "b")
	node.jobVerb(t, "wait", job)
	create(t, dir, "a")
	node.jobVerb(t, "wait", node.mustVerb(t, "retry", job))
	b.shows(t, "h1", "2 jobs had failures")
	b.openJob(t, job, "")
	b.shows(t, ".lead", "1 failed, 1 succeeded in a retry")
	create(t, dir, "b")
	b.click(t, "main > .acts", "Retry")
	b.confirm(t, "Retry", "resubmitted")
	b.shows(t, ".lead", "2 succeeded in a retry")
	if b.eval(t, "document.querySelector('.lead .bad, .bar .fail') === null") != true {
		t.Error("the job is still red")
	}
	b.click(t, ".retries", "1.3")
	b.shows(t, ".retries", "This job retries tasks of job 1.1.")
	b.press(t, "1")
	b.shows(t, ".lead", nothingWrong)

	node.ask(t, "leave")
	node.waited()
	node = startUp(t, node.dir, "", "--listen", "127.0.0.1:0", "--name", "n0")
	if out := node.mustVerb(t, "jobs", "--all", "--state", "failed"); strings.Contains(out, "flaky") || strings.Contains(out, "n0") {
		t.Errorf("a problem is left:\n%s", out)
	}
	node.mustPrint(t, "retried as: 1.2 1.3", "jobs", job)
}

func TestThePageShowsBothOutputsAsATerminalWould(t *testing.T) {
	node, dir := startCluster(t, 1)[0], t.TempDir()
	b := browse(t, node)
	const script = "echo one 👩‍🔬; echo two >&2; echo three; printf '10%%\\r50%%\\r'\nuntil test -e go; do sleep 0.1; done\nprintf '100%%\\r\\n'"
	b.openJob(t, node.submitIn(t, dir, "--name", "science👩‍🔬👩‍🔬ab", script), "/0")
	b.shows(t, "#out", "50%")
	b.shows(t, "#out", "Standard outputone 👩‍🔬\nthree\n50%Standard errortwo\n")
	create(t, dir, "go")
	b.shows(t, "#out", "three\n100%\nStandard error")
	if shown := b.eval(t, "document.querySelector('.output code').innerText"); shown != script {
		t.Errorf("the command is shown as %q", shown)
	}
	node.mustPrint(t, "science👩‍🔬👩‍🔬ab", "jobs")
	b.press(t, "2")
	b.shows(t, ".ended th .mid > :last-child", "👩‍🔬👩‍🔬ab") // the name is not split inside an emoji
}

func TestThePageNamesTheCauseOfAFailureBesideItsLastLine(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	const script = `printf '\033[31mERROR\033(B\033[m: \033]8;;file:///a\007a\033]8;;\033\\ is |\b/\bgone\n'; until false; do sleep 1; done`
	job := node.submitted(t, "--anywhere", "--timeout", "3", script)
	b.shows(t, ".trouble", "stopped after its timeout of 3s; “ERROR: a is gone”")
	b.openJob(t, job, "/0")
	b.shows(t, "#out", "outputERROR: a is gone\n")
}

func TestThePageSaysThatAnEarlierAttemptsOutputIsGone(t *testing.T) {
	node, dir := startCluster(t, 1)[0], t.TempDir()
	b := browse(t, node)
	const notice = "Only the output of its last attempt is kept."
	const script = "if test -e go; then echo second; until test -e end; do sleep 0.1; done; else echo first; until test -e go; do sleep 0.1; done; false; fi"
	job := node.submitIn(t, dir, "--retries", "2", script)
	b.openJob(t, job, "/0")
	b.shows(t, "#out", "first")
	b.lacks(t, ".output", notice)
	create(t, dir, "go")
	b.shows(t, "#out", "second")
	b.shows(t, ".output", notice)
	create(t, dir, "end")
	node.mustVerb(t, "wait", job)
	b.press(t, "2")
	b.shows(t, ".ended", "1 of 1")
	b.openJob(t, job, "/0")
	b.shows(t, ".output", notice)
}

func TestThePageDoesNotCallStoredOutputMissing(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	job := node.submitted(t, "--anywhere", "seq 100000")
	node.mustVerb(t, "wait", job)
	b.openJob(t, job, "/0")
	b.shows(t, "#out", "this page leaves out")
	b.lacks(t, "#out", "missing")
}

func TestThePageDownloadsALongOutput(t *testing.T) {
	nodes, downloads := startCluster(t, 2), t.TempDir()
	b := browse(t, nodes[1])
	b.call(t, "Browser.setDownloadBehavior", map[string]any{"behavior": "allow", "downloadPath": downloads}, nil)
	job := nodes[0].submitted(t, "--anywhere", `seq 100000; printf '\377'`)
	nodes[0].mustVerb(t, "wait", job)
	want, _, _ := nodes[0].jobVerb(t, "logs", job)
	b.openJob(t, job, "/0")
	b.shows(t, "#out", "this page leaves out")
	b.click(t, ".output", "Full output")
	b.lacks(t, openDialog, "standard error")
	b.click(t, openDialog, "Download standard output")
	b.shows(t, openDialog, "The file has all 588,896 bytes.")
	steady.Until(t, "the browser has saved the output", func() bool {
		got, _ := os.ReadFile(filepath.Join(downloads, "n0-1.1-0.stdout.txt"))
		return string(got) == want
	})
}

func TestThePageClosesADialogWithItsView(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	b.openJob(t, node.submitted(t, "--anywhere", "--at", "+24h", "true"), "")
	b.click(t, "main > .acts", "Cancel")
	b.shows(t, openDialog, "Keep it")
	b.eval(t, "history.back()")
	steady.Until(t, "the dialog is closed", func() bool { return b.eval(t, "document.querySelector('dialog').open") == false })
}

func TestThePageGivesTheReasonOfEachFailureOnce(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	node.submitted(t, "--anywhere", "true; no-such-tool")
	b.shows(t, ".trouble", "not found")
	killed := node.submitted(t, "--anywhere", "echo last words; kill -9 $$")
	b.shows(t, ".trouble", "“last words”") // the page has asked for the first job's output before
	b.lacks(t, ".trouble", "not found”")
	b.lacks(t, ".trouble", "127: n0")
	if screen := node.mustVerb(t, "top"); !strings.Contains(screen, "exit 127 on n0") || strings.Contains(screen, "n0: n0") {
		t.Errorf("filch top does not name the node once:\n%s", screen)
	}
	b.openJob(t, killed, "")
	b.shows(t, taskRows, "signal 9")
}

func TestThePageAndTheTableTellSimilarCommandsApart(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	long := strings.Repeat("directory/", 30) + "input.csv"
	job := node.submitted(t, "--anywhere", "echo {}", ":::", "a  b", long)
	node.mustPrint(t, "echo "+long, "jobs", job)
	b.openJob(t, job, "")
	b.shows(t, taskRows, "input.csv")
	if shown := b.eval(t, fmt.Sprintf("document.querySelector(%q).innerText", taskRows+" code")); shown != "echo 'a  b'" {
		t.Errorf("the command is shown as %q", shown)
	}
}

func TestThePageKeepsLineBreaksAndJoinedEmoji(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	job := node.submitted(t, "--anywhere", "echo 👩‍🔬 a\u200db\necho two")
	b.openJob(t, job, "")
	b.shows(t, taskRows, "echo 👩‍🔬 a?b↵echo two")
	node.mustPrint(t, "echo 👩‍🔬 a?b↵echo two", "jobs", job)
}

func TestThePageCallsADelayedJobScheduled(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	job := node.submitted(t, "--anywhere", "--at", "+24h", "true")
	b.shows(t, "table[aria-label=Jobs]", "scheduled")
	b.lacks(t, "main", "paused")
	b.openJob(t, job, "")
	b.shows(t, ".lead", "Scheduled")
	b.click(t, "main", "Start now")
	b.confirm(t, "Start now", "can start")
	b.shows(t, ".lead", "1 of 1 task done")
}

func TestThePageReportsATaskThatDoesNotExist(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	job := node.submitted(t, "--anywhere", "true")
	node.mustVerb(t, "wait", job)
	for _, verb := range []string{"jobs", "logs", "explain"} {
		if out, errs, code := node.jobVerb(t, verb, job+"/7"); code == 0 {
			t.Errorf("filch %s succeeds for a task that does not exist:\n%s%s", verb, out, errs)
		}
	}
	b.openJob(t, job, "/7")
	b.shows(t, "main", "There is no task 7")
}

func TestThePageUpdatesAJob(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	job := node.submitted(t, "--anywhere", "--at", "+24h", "true")
	b.openJob(t, job, "")
	b.click(t, "main", "Update")
	fill := func(name, value string) {
		b.eval(t, fmt.Sprintf("(e => { e.value = %q; e.dispatchEvent(new Event('input')) })(document.querySelector('dialog input[name=%s]'))", value, name))
	}
	fill("mem", "64")
	b.click(t, openDialog, "Update")
	if b.eval(t, "document.activeElement.matches('[name=mem]:invalid')") != true {
		t.Error("an amount of memory needs no unit")
	}
	fill("mem", "")
	fill("cores", "900")
	b.click(t, openDialog, "Update")
	b.shows(t, openDialog, "The action failed")
	for name, value := range map[string]string{"nice": "7", "max-running": "3", "timeout": "90", "cores": "0.5", "mem": "64M"} {
		fill(name, value)
	}
	b.shows(t, openDialog, "filch update n0/1.1 --nice 7 --max-running 3 --timeout 90 --cores 0.5 --mem 64M")
	b.checkLooks(t, "update")
	b.confirm(t, "Update", "The job has the new values")
	for _, flag := range []string{"--nice 7", "--max-running 3", "--timeout 1m30s", "--cores 0.5", "--mem 64M"} {
		b.shows(t, ".flags", flag)
	}
}

func TestThePageHasButtonsOnAPhone(t *testing.T) {
	t.Parallel()
	b, c := startBrowser(t), newCrowd(20)
	b.visit(t, c)
	b.shows(t, "main", "busy")
	b.size(t, 390)
	b.openJob(t, c.work.Nodes[0].Jobs[0].ID, "")
	b.shows(t, "main > .acts", "Cancel")
	const isButton = "e => e.offsetHeight >= 36 && parseFloat(getComputedStyle(e).borderTopWidth) > 0"
	steady.Until(t, "the actions look like buttons", func() bool {
		return b.eval(t, "[...document.querySelectorAll('main .acts button')].every("+isButton+")") == true
	})
}
