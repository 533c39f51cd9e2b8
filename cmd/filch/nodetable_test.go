package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
)

// TestNodeTableOfHostileNames: whatever a member calls itself, its line stays one line of
// what can be seen, and does not steer the terminal.
func TestNodeTableOfHostileNames(t *testing.T) {
	hostile := map[string]string{
		"escape":         "a\x1b[2Jb",
		"C1 sequence":    "a\u009b2Jb",
		"line":           "a\nb\tc\r",
		"line of text":   "a\u2028b",
		"turned around":  "a\u202egnp.exe",
		"isolated":       "a\u2066b\u2069",
		"not seen":       "we\u200bb1",
		"no UTF-8":       "a\xff\x9bb",
		"byte order":     "\ufeffweb1",
		"language, tags": "a\U000e0061",
	}
	for what, name := range hostile {
		m := control.Member{Name: name, Arch: name, Kinds: []string{name}, Labels: map[string]string{"rack": name}, State: control.StateAlive, ID: "12D3"}
		table := paper{}.nodeTable([]control.Member{m})
		if lines := strings.Count(table, "\n"); lines != 3 {
			t.Errorf("%s: %d lines: %q", what, lines, table)
		}
		event := eventLine(control.Event{Kind: control.EventChanged, Node: &m})
		for _, r := range strings.ReplaceAll(table+event, "\n", "") {
			if r < ' ' || r >= 0x7f && r < 0xa0 || strings.ContainsRune("\u2028\u202e\u2066\u2069\u200b\ufeff\U000e0061", r) {
				t.Errorf("%s: %q is printed: %q", what, r, table)
			}
		}
	}
	if got := plain("Büro-Rechner 東京"); got != "Büro-Rechner 東京" {
		t.Errorf("an honest name is printed as %q", got)
	}
}

// TestNodesInTroubleSortFirst, and nodes without the figure last. A terminal of 80 columns has the figures, and the holder of each GPU.
func TestNodesInTroubleSortFirst(t *testing.T) {
	for order, first := range map[nodeOrder]string{"speed": "web6", "cpu": "web11", "memory": "web5", "disk": "web7", "gpus": "web0"} {
		members := busyCluster().members.is
		if order.sort(members); members[0].Name != first || order != "gpus" && members[10].Name+members[11].Name != "web3web4" {
			t.Errorf("--sort %s:\n%s", order, paper{}.nodeTable(members))
		}
	}
	table := paper{width: 80}.nodeTable(busyCluster().members.is)
	for _, want := range []string{
		`web6 +alive +4 +1 +6s +0\.40! +54% +7\.0G/11G +96G +-`, `gpu=0,2 +web0 +sky +lab`, `gpu=1 +web0 +free +-`, `the disk of web7 is filling up: 200G of 1\.0T free, full in about 2\.0h`,
	} {
		if !regexp.MustCompile(`(?m)^` + want + `$`).MatchString(table) {
			t.Errorf("no %s in\n%s", want, table)
		}
	}
}
