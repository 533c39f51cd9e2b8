//go:build unix

package hosts

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// useSSH makes a shell script the test's ssh, and gives the test a home directory.
func useSSH(t *testing.T, script string) {
	t.Helper()
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "ssh"), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("HOME", bin)
	t.Setenv("XDG_CONFIG_HOME", "")
}

// TestWhatALoginPrintsIsNoAnswer: a banner is neither a fact nor an error, unless no shell follows it.
func TestWhatALoginPrintsIsNoAnswer(t *testing.T) {
	const shell = `; exec sh -c "$4 no-sudo"`
	for script, want := range map[string]string{
		`printf Welcome` + shell:                               "",
		`echo ok` + shell:                                      "",
		`echo failed logins: 3; echo unit 7 >&2` + shell:       "",
		`echo This account is currently not available.`:        "the login did not start a POSIX shell: This account is currently not available.",
		`echo Welcome >&2; echo Permission denied >&2; exit 1`: "Permission denied",
	} {
		useSSH(t, script)
		h, err := logIn(t.Context(), "pc1")
		if want != "" {
			if err == nil || err.Error() != want {
				t.Errorf("%s: %v", script, err)
			}
			continue
		}
		if err != nil || h.facts["os"] == "" {
			t.Fatalf("%s: %v, %v", script, h.facts, err)
		}
		h.stdin.Close()
		if _, err := h.sendCommand("probe"); err == nil || !strings.Contains(err.Error(), "the ssh connection closed") {
			t.Errorf("%s: after the end: %v", script, err)
		}
	}
}

// TestAddedHostsByName: a machine has one entry, which the name that "filch add" prints finds.
func TestAddedHostsByName(t *testing.T) {
	useSSH(t, "")
	for _, h := range []addedHost{{"10.0.0.2", "A"}, {"pi@kitchen", "A"}, {"ann@lab", "B"}, {"bob@lab", "C"}, {"pc", "D"}, {"ann@pc", "E"}, {"gone", "F"}} {
		if err := rememberHost(h.target, h.nodeID); err != nil {
			t.Fatal(err)
		}
	}
	if err := forgetHost("root@gone", "F"); err != nil {
		t.Fatal(err)
	}
	all, err := listAddedHosts()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]addedHost{
		"kitchen": {"pi@kitchen", "A"}, "root@kitchen": {"root@kitchen", ""}, "10.0.0.2": {"10.0.0.2", ""},
		"lab": {"lab", ""}, "pc": {"pc", "D"}, "gone": {"gone", ""},
	} {
		if got := findAddedHost(all, name); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}

// TestASharedConnectionDoesNotHoldUp: with ControlPersist, ssh leaves a process behind that keeps standard error open. This ssh does, and asks this machine
// about itself, which changes nothing.
func TestASharedConnectionDoesNotHoldUp(t *testing.T) {
	left := filepath.Join(t.TempDir(), "left")
	script := "sleep 600 </dev/null >/dev/null &\necho $! >" + left + "\n[ \"$1 $2 $3\" = '-T -- ann@pc1' ] && exec sh -c \"$4 no-sudo\"\n"
	useSSH(t, script)
	begun := time.Now()
	h, err := logIn(t.Context(), "ann@pc1")
	if err != nil {
		t.Fatal(err)
	}
	if h.name != "pc1" || h.facts["os"] == "" || h.facts["machine"] == "" {
		t.Errorf("%s: %v", h.name, h.facts)
	}
	h.close()
	text, _ := os.ReadFile(left)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Kill(pid, syscall.SIGKILL)
	if syscall.Kill(pid, 0) != nil || time.Since(begun) > time.Minute {
		t.Errorf("it waited %v for the process that ssh has left", time.Since(begun))
	}
	if _, err := h.sendCommand("probe"); err == nil {
		t.Error("an order after the end is obeyed")
	}
}

func TestDestinationsFromAWindowsFile(t *testing.T) {
	for _, mark := range []string{"", "\xef\xbb\xbf", "\xff\xfe"} {
		got, err := destinations([]string{mark + "pi@kitchen\r", "\r", "pc2\r"})
		if err != nil || !slices.Equal(got, []string{"pi@kitchen", "pc2"}) {
			t.Errorf("after the mark %q: got %q, %v", mark, got, err)
		}
	}
	if got, err := destinations([]string{"\r"}); err == nil {
		t.Errorf("a blank line alone gave %q, want an error", got)
	}
}
