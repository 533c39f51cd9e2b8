package render

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/internal/control"
)

// longNames have 95 characters, narrow and wide.
var longNames = []string{"train-vit-large-" + strings.Repeat("x", 71) + "-seed-17", "a" + strings.Repeat("天の川", 30) + "s-17"}

// TestNumbersStayBesideLongNames: at each width no row wraps, the counts are whole, and a name keeps its end.
func TestNumbersStayBesideLongNames(t *testing.T) {
	for _, name := range longNames {
		j := control.Job{
			ID: "x/1.2", Name: name, Runs: name, User: name, Tenant: name, State: control.JobRunning, Tasks: 480000, Done: 312456, Failed: 137, Submitted: time.Now(),
			LeftRange: &[2]float64{600, 7200},
		}
		work := control.AllWork{Nodes: []control.Work{{Node: name, Jobs: []control.Job{j}}}}
		for width := 60; width <= 200; width++ {
			p := Page{Width: width, Colour: true}
			for _, table := range []string{p.JobTable([]control.Job{j}), p.ClusterJobTable(work)} {
				row := ansi.Strip(strings.Split(table, "\n")[1]) + "  "
				if ansi.StringWidth(row) > width+2 || !strings.Contains(row, "  480000  ") || !strings.Contains(row, "  137  ") ||
					width >= 80 && (!strings.Contains(row, "17  ") || !strings.Contains(row, "  10m-2.0h  ")) {
					t.Fatalf("%d columns:\n%s", width, table)
				}
			}
		}
		if all := (Page{}).JobTable([]control.Job{j}); strings.Count(all, name) != 4 || strings.Contains(all, "\x1b") {
			t.Errorf("a pipe gets colours, or not all: %q", all)
		}
	}
}

func TestTheInputOfALongCommandIsShown(t *testing.T) {
	long := "test -e " + strings.Repeat("directory/", 100) + "alpha.csv"
	d := &control.JobDetail{Page: []control.Task{{Runs: long, Reason: "why"}, {Index: 1, Runs: "true", Reason: "why"}}}
	rows := strings.Split(Page{}.TaskTable(d, "1.1"), "\n")
	if !strings.Contains(rows[2], long+"  why") || len(rows[3]) > 2*maxPaddedWidth {
		t.Errorf("a pipe gets a shortened command, or rows as wide as the longest: %q", rows)
	}
	for _, text := range []string{Page{Width: 100}.TaskTable(d, "1.1"), Clip(long)} {
		if !strings.Contains(text, "test -e") || !strings.Contains(text, "alpha.csv") || strings.Contains(text, long) {
			t.Errorf("the command is not shortened in the middle:\n%s", text)
		}
	}
}

func TestAmountsAndTimesAreShort(t *testing.T) {
	for _, c := range [][2]string{
		{formatBytes(0), "0.0K"}, {formatBytes(310 << 20), "310M"}, {formatBytes(1023 << 20), "1.0G"}, {formatBytes(1<<63 - 1), "8.0E"},
		{RoughDuration(59.6), "1m"}, {RoughDuration(321), "5m21s"}, {RoughDuration(176 * 3600), "7d8h"}, {RoughDuration(-3), "0s"}, {RoughDuration(1e300), "999d"},
		{formatRoughDuration(45), "45s"}, {formatRoughDuration(6540), "1.8h"}, {formatRoughDuration(176 * 3600), "7d"},
		{formatMemoryUse(53_000_000, 210_583_552), "51M/201M"},
		{NodeCell("12D3KooWT1ofkmjC6fmA3EappCne6rQBECYE1XcRCUfa64ZzUjAz").Text, "64ZzUjAz"},
		{TimeLeftCell(&control.Job{State: control.JobRunning, LeftSeconds: new(99.0)}).Text, "-"}, // a single figure is no estimate
	} {
		if c[0] != c[1] {
			t.Errorf("%q, want %q", c[0], c[1])
		}
	}
}

// TestOutputStaysText: what a command has printed cannot steer the terminal.
func TestOutputStaysText(t *testing.T) {
	got := WrapOutput("\x1b[31mred\x1b[0m\x1b]0;title\a\tx\r\n10%\r99%\n\u202ea\xff\x00\n天の川天の川", 9)
	if want := []string{"red    x", "99%", "?a??", "天の川天", "の川"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
