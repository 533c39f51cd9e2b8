package machines

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// probed returns the facts of a bare Linux machine, changed by lines of an answer.
func probed(lines ...string) Facts {
	f := Facts{"os": "Linux", "machine": "x86_64", "user": "pi", "room": "/ /dev/root 9000000 1000000 8000000 12% /"}
	for _, line := range lines {
		f.Add(line)
	}
	return f
}

const (
	running   = `node [{"name":"x","id":"other"},{"name":"pc","id":"ID","self":true,"cores":4,"kinds":["exec"]}]`
	submitter = `node [{"name":"pc","id":"ID","self":true,"cores":4,"kinds":[]}]`
	installed = `release {"version":"v1.2.0","revision":"abc"}`
)

// TestAddition is what "filch add" does with each kind of machine.
func TestAddition(t *testing.T) {
	for _, c := range []struct {
		name   string
		facts  Facts
		member bool
		want   Addition
		says   string // of the refusal
	}{
		{"bare", probed(), false, Addition{Copy: true}, ""},
		{"Raspberry Pi", probed("machine aarch64"), false, Addition{Copy: true}, ""},
		{"member", probed("added systemd", installed, running), true, Addition{Member: true}, ""},
		{"member that was started by hand", probed(running), true, Addition{Member: true}, ""},
		{"member without commands", probed(submitter), true, Addition{}, "--accept exec"},
		{"added member without commands", probed("added systemd", installed, submitter), true, Addition{}, ""},
		{"node of an unknown cluster", probed(running), false, Addition{Ask: true}, ""},
		{"node has ended", probed("added systemd", installed), false, Addition{}, ""},
		{"newer release that does not run", probed(installed), false, Addition{}, ""},
		{"older release that does not run", probed(`release {"version":"v1.0.0"}`), false, Addition{Copy: true}, ""},
		{"added, with an older release", probed("added detached", `release {"version":"v1.0.0"}`), false, Addition{}, ""},
		{"binary is damaged", probed("added systemd", "release Segmentation fault"), false, Addition{Copy: true}, ""},
		{"node hangs", probed("silent /home/pi/control.sock"), false, Addition{}, "does not respond"},
		{"added node hangs", probed("added systemd", installed, "silent /x"), false, Addition{}, ""},
		{"read-only home", probed("closed /home/pi"), false, Addition{}, "pi cannot write to /home/pi"},
		{"service of a package", probed("unit /etc/systemd/system/filch.service"), false, Addition{}, "filch.service"},
		{"node of the machine", probed("machinewide yes"), false, Addition{}, "sudo"},
		{"Mac", probed("os Darwin"), false, Addition{}, "is a Mac"},
		{"BSD", probed("os OpenBSD"), false, Addition{}, "runs OpenBSD"},
		{"Windows", probed("os MINGW64_NT-10.0"), false, Addition{}, "only Linux"},
		{"unknown processor", probed("machine vax"), false, Addition{}, "vax"},
	} {
		got, err := c.facts.Addition(Release{Version: "v1.1.0"}, func(id string) bool { return c.member && id == "ID" })
		if got != c.want || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %+v, %v; want %+v, %q", c.name, got, err, c.want, c.says)
		}
	}
}

// TestNames: a second machine of one name gets a number.
func TestNames(t *testing.T) {
	for want, taken := range map[string][]string{"pi": {"laptop"}, "pi-2": {"pi"}, "pi-4": {"pi", "pi-2", "pi-3"}} {
		if got := probed("host pi").Name(taken); got != want {
			t.Errorf("beside %q it is %s, not %s", taken, got, want)
		}
	}
	if got := probed(`host a"b\`).Name(nil); got != "a-b-" {
		t.Error(got)
	}
}

// TestRoom: a disk needs room for the binary, and for the one before it if there is one.
func TestRoom(t *testing.T) {
	tight := "room /usr/local/bin /dev/mapper/a b 200000 90000 110000 45% /"
	if err := probed(tight).Room(40 << 20); err != nil {
		t.Error(err)
	}
	if err := probed(tight, installed).Room(40 << 20); err == nil || !strings.Contains(err.Error(), "107 MB of disk space free, but filch needs 144") || !strings.HasSuffix(err.Error(), "/usr/local/bin") {
		t.Error(err)
	}
	if err := probed("room nothing known").Room(40 << 20); err != nil {
		t.Error(err)
	}
}

// TestUpgradeDecision: a newer release stays, unless the user insists.
func TestUpgradeDecision(t *testing.T) {
	own := Release{Version: "v1.1.0", Revision: "def"}
	there := []string{"added systemd", running, installed, "sum 0123 /usr/local/bin/filch"}
	for _, c := range []struct {
		name    string
		facts   Facts
		own     Release
		sum     string
		force   bool
		current bool
		says    string
	}{
		{"newer there", probed(there...), own, "4567", false, false, "has release v1.2.0, which is newer"},
		{"newer there, forced", probed(there...), own, "4567", true, false, ""},
		{"older there", probed(there...), Release{Version: "v1.3.0"}, "4567", false, false, ""},
		{"the same file", probed(there...), own, "0123", false, true, ""},
		{"unknown which is newer", probed(there...), Release{Version: "(devel)"}, "4567", false, false, ""},
		{"not added", probed(running, installed), own, "4567", false, false, "was not added"},
		{"node has ended", probed("added systemd", installed), own, "4567", false, false, "filch add"},
	} {
		got, err := c.facts.Upgrade(c.own, c.sum, c.force)
		if got.Current != c.current || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
	}
}

// TestReleasesInOrder: each release is older than the next one.
func TestReleasesInOrder(t *testing.T) {
	all := []Release{
		{Version: "v0.0.0-20250101000000-aaaaaaaaaaaa"}, {Version: "v0.0.0-20250102000000-aaaaaaaaaaaa"}, {Version: "v1.0.0"}, {Version: "v1.0.1-0.20250301000000-bbbbbbbbbbbb"}, {Version: "v1.10.0"},
	}
	for i, a := range all {
		for j, b := range all {
			order, known := a.Compare(b)
			if !known || order != min(1, max(-1, i-j)) {
				t.Errorf("%v, %v: %d, %v", a, b, order, known)
			}
		}
	}
	older, newer := Release{Version: "(devel)", Time: "2025-01-01T00:00:00Z"}, Release{Version: "(devel)", Time: "2025-01-01T01:00:00+01:00", Revision: "x"}
	if order, known := older.Compare(newer); order != 0 || !known {
		t.Error("the same time in two zones:", order, known)
	}
	if _, known := older.Compare(Release{Version: "unknown"}); known {
		t.Error("a release without a time has an order")
	}
}

// TestRemovalDecision: a machine keeps its node while jobs or results exist only there.
func TestRemovalDecision(t *testing.T) {
	node := []string{"added detached", running}
	for _, c := range []struct {
		name, jobs string
		facts      Facts
		force      bool
		drain      bool
		says       string
	}{
		{"no jobs", "[]", probed(node...), false, true, ""},
		{"a job runs", `[{"id":"ID/1.2","state":"running"},{"state":"done"}]`, probed(node...), false, false, `unfinished jobs (1): wait for each, as in "filch wait pc/1.2"`},
		{"a job runs, forced", `[{"state":"running"}]`, probed(node...), true, false, ""},
		{"a paused job", `[{"state":"paused"}]`, probed(node...), false, false, "unfinished jobs"},
		{"results", `[{"id":"ID/1.1","state":"done"},{"state":"failed"}]`, probed(node...), false, false, `finished jobs (2): read it, for example with "filch logs pc/1.1"`},
		{"unfetched results", `[{"id":"ID/1.1","state":"done","sender":"a"},{"id":"ID/1.2","state":"done","sender":"a","results":2}]`, probed(node...), false, false, `unfetched results of finished jobs (1): run "filch fetch pc/1.2"`},
		{"fetched results", `[{"state":"done","sender":"a"}]`, probed(node...), false, true, ""},
		{"output that was read", `[{"state":"done","output_read":true}]`, probed(node...), false, true, ""},
		{"no output", `[{"state":"done","no_output":true}]`, probed(node...), false, true, ""},
		{"results, forced", `[{"state":"done"}]`, probed(node...), true, true, ""},
		{"a job that goes on elsewhere", `[{"state":"moved"}]`, probed(node...), false, true, ""},
		{"no answer", "", probed(node...), false, false, "cannot list the jobs"},
		{"no node", "[]", probed("added detached"), false, false, "does not respond"},
		{"no node, forced", "[]", probed("added detached"), true, false, ""},
		{"not added", "[]", probed(running), true, false, "was not added"},
	} {
		got, err := c.facts.Removal(c.jobs, c.force)
		if got.Drain != c.drain || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
		if refusal := Refusal(""); err != nil && !errors.As(err, &refusal) {
			t.Errorf("%s: %T", c.name, err)
		}
	}
}

// FuzzFacts: whatever a machine says, it is decided about without a panic, and a node that is trusted has a name.
func FuzzFacts(f *testing.F) {
	f.Add("os Linux\nmachine x86_64\n" + running)
	f.Add(installed + "\nadded systemd\nroom / a 1 2 3 4% /")
	f.Fuzz(func(t *testing.T, answer string) {
		facts := make(Facts)
		for line := range strings.Lines(answer) {
			facts.Add(line)
		}
		facts.Addition(Release{}, func(string) bool { return true })
		facts.Room(1)
		facts.Upgrade(Release{}, "", false)
		facts.Removal(answer, false)
		if n, ok := facts.Node(); ok && !n.Self {
			b, _ := json.Marshal(n)
			t.Errorf("%s", b)
		}
	})
}
