//go:build system

package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// This file checks what the dashboard says about nodes, and which tabs get access to it.

// TestThePageReportsANodeThatCrashedAndCameBack before the other nodes have missed it.
func TestThePageReportsANodeThatCrashedAndCameBack(t *testing.T) {
	nodes, dir := startCluster(t, 2), t.TempDir()
	b := browse(t, nodes[0])
	job := nodes[0].submitIn(t, dir, "--on", "n1", waitForGo, ":::", "a")
	nodes[0].untilPrints(t, "on a", "logs", job)
	b.shows(t, ".lead", nothingWrong)
	address := nodes[1].port(t)
	nodes[1].killed()
	back := startUp(t, nodes[1].dir, "", "--listen", address, "--name", "n1", "--workers", "1", "--accept", "exec")
	b.shows(t, ".trouble", "n1") // after a slow start, n0 has missed it, and says that it was gone
	nodes[0].answer(t, "jobs --all --state failed", "^n1 (crashed|was lost)")
	back.mustPrint(t, "n1 crashed", "jobs", "--all", "--state", "failed")
	back.mustPrint(t, "crashed", "top")
	url, _ := back.webPage(t)
	b.openTab(t, url)
	b.shows(t, ".trouble", "n1crashed")
}

func TestThePageShowsANodeThatHasLeft(t *testing.T) {
	nodes := startCluster(t, 3)
	b := browse(t, nodes[0])
	b.press(t, "3")
	b.shows(t, "h1", "All 3 nodes are up.")
	nodes[0].seeOff(t, nodes[2], 2)
	b.shows(t, "h1", "2 nodes are up, and 1 has left.")
	b.shows(t, ".trouble", "n2has left")
	b.click(t, ".trouble", "Node")
	b.shows(t, ".lead", "This node has left")
	nodes[0].untilPrints(t, "2 of 2 nodes up, 1 left", "top")
}

func TestThePageDoesNotCountUnknownStealsAsNone(t *testing.T) {
	nodes := startCluster(t, 2)
	b := browse(t, nodes[0])
	b.shows(t, ".steals", "0 tasks since the nodes started")
	nodes[0].killed()
	b.shows(t, ".steals", "The steals of 2 nodes are not known.")
	b.lacks(t, ".steals", "0 tasks")
}

func TestThePageTellsNodesWithOneNameApart(t *testing.T) {
	first := startCluster(t, 1)[0]
	second := startUp(t, t.TempDir(), "", "--listen", "127.0.0.1:0", "--name", "n0", "--accept", "exec", "--has", "gpu=0", "--join-file", first.joinFile(t))
	b := browse(t, first)
	first.submitted(t, "--local", "sleep 600")
	job := second.submitted(t, "--local", "sleep 600")
	id, _, _ := strings.Cut(job, "/")
	first.untilPrints(t, id[len(id)-8:], "jobs", "--all")
	b.openJob(t, job, "")
	b.shows(t, ".lead", "on n0 "+id[len(id)-8:])
	b.shows(t, taskRows, "n0 "+id[len(id)-8:])
	b.click(t, "main > .acts", "Cancel")
	b.shows(t, openDialog, "filch cancel "+job)
	b.eval(t, "location.hash = '#/node/"+id+"'")
	b.shows(t, "h1", "n0 "+id[len(id)-8:])
	b.lacks(t, ".facts", "holders") // the node has no GPU
	b.click(t, "main", "Cordon")
	b.shows(t, openDialog, "filch cordon "+id)
}

func TestThePageListsRacks(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	b.visit(t, newCrowd(44))
	b.shows(t, "main", "busy")
	b.press(t, "3")
	b.shows(t, "table[aria-label=Nodes] tbody tr", "compute-001r01")
	b.click(t, ".nodes", "Rack")
	b.click(t, ".nodes", "Rack ↑")
	b.shows(t, "table[aria-label=Nodes] tbody tr", "r02")
}

// openTab opens a URL in a new tab that has no opener, and steers that tab from now on.
func (b *browser) openTab(t *testing.T, url string) {
	t.Helper()
	var tab struct{ TargetID, SessionID string }
	b.session = ""
	b.call(t, "Target.createTarget", map[string]any{"url": "about:blank"}, &tab)
	b.call(t, "Target.attachToTarget", map[string]any{"targetId": tab.TargetID, "flatten": true}, &tab)
	b.session = tab.SessionID
	b.call(t, "Page.navigate", map[string]any{"url": url}, nil)
}

// TestThePageOpensInANewTab, although neither its links nor the browser's lasting storage have the token, and a page on
// another port cannot ask for it.
func TestThePageOpensInANewTab(t *testing.T) {
	node := startCluster(t, 1)[0]
	b := browse(t, node)
	token := b.eval(t, "sessionStorage.getItem('filch-token /')").(string)
	link := b.eval(t, "document.querySelector('nav a:last-child').href").(string)
	if strings.Contains(link, token) {
		t.Errorf("the link %s has the token", link)
	}
	neighbour := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "<html><h1>another port</h1>")
	}))
	defer neighbour.Close()
	b.openTab(t, neighbour.URL)
	b.shows(t, "h1", "another port")
	b.eval(t, "window.heard = []; window.channel = new BroadcastChannel('filch-token /'); channel.onmessage = e => heard.push(e.data); channel.postMessage({})")
	neighbourSession := b.session

	b.openTab(t, link)
	b.shows(t, "h1", "The only node is up.")
	if stored := b.eval(t, "document.cookie + JSON.stringify(localStorage)").(string); strings.Contains(stored, token) {
		t.Errorf("the token outlasts the tabs: %s", stored)
	}
	b.session = neighbourSession
	if heard := b.eval(t, "document.cookie + heard.join()"); heard != "" {
		t.Errorf("a page on another port has got %v", heard)
	}

	stranger := startBrowser(t)
	stranger.call(t, "Page.navigate", map[string]any{"url": link}, nil)
	stranger.shows(t, "#alert", "This tab has no access token")
}
