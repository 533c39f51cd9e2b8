//go:build system && linux

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// expectOutput runs filch beside the node, and checks its exit code and that it prints each of the texts. Its ssh reaches
// no machine.
func (p *upProcess) expectOutput(t *testing.T, args []string, wantCode int, texts ...string) {
	t.Helper()
	home := t.TempDir()
	if err := os.Symlink("/bin/false", filepath.Join(home, "ssh")); err != nil {
		t.Fatal(err)
	}
	out, errs, code := finish(t, withoutNodeEnv(filch(t, args...), "FILCH_SOCKET="+p.socket, "HOME="+home, "PATH="+home+":"+os.Getenv("PATH")))
	if code != wantCode || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out+errs, text) }) {
		t.Errorf("%q: exit %d, want %d and %q:\n%s%s", args, code, wantCode, texts, out, errs)
	}
}

// awaitID waits until the node sees a present member with the given name, and returns its ID.
func (p *upProcess) awaitID(t *testing.T, name string) (id string) {
	t.Helper()
	p.until(t, name+" is present", func(members map[string]control.Member) bool {
		for _, m := range members {
			if m.Name == name && m.State == control.StateAlive {
				id = m.ID
			}
		}
		return id != ""
	})
	return id
}

// restartAlone restarts a node that has no present peers, and lets it forget their names unless the list has them.
func (p *upProcess) restartAlone(t *testing.T, name string) *upProcess {
	t.Helper()
	p.killed()
	for _, memory := range []string{"history", "roster"} {
		if err := os.RemoveAll(filepath.Join(p.dir, memory)); err != nil {
			t.Fatal(err)
		}
	}
	p = startUp(t, p.dir, "", "--listen", "127.0.0.1:0", "--name", name, "--accept", "exec")
	p.join, _, _ = p.ask(t, "join-string")
	return p
}

// TestARestrictedNodeCannotTakeATrustedName renames a device while the trusted n1 is off, and after every node has restarted.
func TestARestrictedNodeCannotTakeATrustedName(t *testing.T) {
	nodes, key := startCluster(t, 3), "--key="+filepath.Join(t.TempDir(), "key")
	laptop := nodes[0]
	desktopID, deviceID := laptop.awaitID(t, "n1"), laptop.awaitID(t, "n2")
	laptop.expectOutput(t, []string{"trust", key, "n0", "n1"}, 0, "listed under this name: n1 ("+desktopID+")", "becomes restricted: n2 ("+deviceID+")")
	laptop.seeOff(t, nodes[1], 2)
	laptop.seeOff(t, nodes[2], 1)
	laptop = laptop.restartAlone(t, "n0")
	device := laptop.welcomeBack(t, nodes[2], "n1")
	laptop.awaitID(t, "n1")

	for line, code := range map[string]int{
		"trust KEY n0 n1":                                             255,
		"expel KEY n1":                                                255,
		"secret rotate KEY --without n1":                              255,
		"remove n1":                                                   255,
		"remove --force ann@n1":                                       255,
		"remove --expel --yes KEY n1":                                 255,
		"exec --anywhere --on n1 true":                                125,
		"run --each --on n1 true":                                     255,
		"run --anywhere --allow-restricted --on n1 true ::: 1":        255,
		"submit --each --on n1 true":                                  255,
		"submit --anywhere --allow-restricted --on n1 true":           255,
		"submit --anywhere --allow-restricted --on n1 --dry-run true": 255,
		"cordon n1":     255,
		"drain n1":      255,
		"cancel n1/1.1": 255,
	} {
		laptop.expectOutput(t, strings.Fields(strings.Replace(line, "KEY", key, 1)), code, desktopID, deviceID)
	}
	for _, p := range []*upProcess{laptop, device} {
		p.expectOutput(t, []string{"submit", "--anywhere", "--allow-restricted", "--home", "n1", "true"}, 255, "restricted")
	}
	laptop.expectOutput(t, []string{"exec", "--anywhere", "--on", deviceID, "echo", "reached"}, 0, "reached")

	// The operator can still decide that the device replaces n1, as after a reinstallation.
	laptop.expectOutput(t, []string{"trust", key, "n0", deviceID}, 0, "becomes trusted: n1 ("+deviceID+")", "becomes restricted: n1 ("+desktopID+")")
	laptop.expectOutput(t, []string{"exec", "--anywhere", "--on", "n1", "echo", "reached"}, 0, "reached")
	laptop.expectOutput(t, []string{"expel", key, desktopID}, 0, "expelled: n1")
	laptop.expectOutput(t, []string{"trust", key, "n0", "n1"}, 0, "trusted: n0, n1\n")
}

// TestARenamedNodeKeepsItsListedName renames the trusted n1, and gives its former name to a restricted device.
func TestARenamedNodeKeepsItsListedName(t *testing.T) {
	nodes, key := startCluster(t, 3), "--key="+filepath.Join(t.TempDir(), "key")
	laptop := nodes[0]
	towerID, deviceID := laptop.awaitID(t, "n1"), laptop.awaitID(t, "n2")
	laptop.expectOutput(t, []string{"trust", key, "n0", "n1"}, 0)
	laptop.join, _, _ = laptop.ask(t, "join-string")
	for k, name := range []string{"tower", "n1"} {
		laptop.seeOff(t, nodes[k+1], 2)
		laptop.welcomeBack(t, nodes[k+1], name)
		laptop.awaitID(t, name)
	}
	laptop.expectOutput(t, []string{"trust"}, 0, "listed as n1: tower ("+towerID+")")
	laptop.expectOutput(t, []string{"trust", key, "n0", "n1"}, 255, towerID, deviceID)
	laptop.expectOutput(t, []string{"exec", "--anywhere", "--on", "n1", "true"}, 125, towerID, deviceID)
	laptop.expectOutput(t, []string{"trust", key, "n0", "tower"}, 0, "listed under this name: tower ("+towerID+")")
	laptop.expectOutput(t, []string{"exec", "--anywhere", "--on", "n1", "echo", "reached"}, 0, "reached")
}

// TestTheAPIForgetsNoNodeByAnAmbiguousName gives one name to two nodes, of which one is away.
func TestTheAPIForgetsNoNodeByAnAmbiguousName(t *testing.T) {
	nodes := startCluster(t, 2)
	laptop, client := nodes[0], control.NewClient(nodes[0].socket)
	firstID := laptop.awaitID(t, "n1")
	laptop.seeOff(t, nodes[1], 1)
	laptop.welcomeBack(t, &upProcess{dir: t.TempDir()}, "n1")
	secondID := laptop.awaitID(t, "n1")
	_, err := client.RemoveMember(t.Context(), "n1")
	if err == nil || !strings.Contains(err.Error(), firstID) || !strings.Contains(err.Error(), secondID) {
		t.Errorf("got %v, want a refusal with both IDs", err)
	}
}

// TestOnlyAMemberIsExpelled gives a mistyped ID, and a name that libp2p would decode as an ID.
func TestOnlyAMemberIsExpelled(t *testing.T) {
	laptop, key := startCluster(t, 1)[0], "--key="+filepath.Join(t.TempDir(), "key")
	startUp(t, t.TempDir(), laptop.join, "--listen", "127.0.0.1:0", "--name", "171", "--join-file", "-")
	id := laptop.awaitID(t, "171")
	mistyped := id[:len(id)-1] + "a"
	if mistyped == id {
		mistyped = id[:len(id)-1] + "b"
	}
	for _, verb := range []string{"expel", "expel --force", "remove --expel --yes --force", "secret rotate --without"} {
		laptop.expectOutput(t, append(strings.Fields(verb), mistyped, key), 255, "--unknown-id")
	}
	laptop.expectOutput(t, []string{"expel", key, "--unknown-id", id[:20]}, 255, "no node has this name")
	laptop.expectOutput(t, []string{"expel", key, "--unknown-id", mistyped}, 0, mistyped+" is unknown")
	laptop.expectOutput(t, []string{"expel", key, mistyped}, 0, "no further node has lost its access")
	laptop.expectOutput(t, []string{"expel", key, "171"}, 0, "expelled: 171")
	laptop.until(t, "the device is gone", func(m map[string]control.Member) bool { return count(m, control.StateAlive) == 1 })
	laptop.expectOutput(t, []string{"expel", key, id}, 0, "was locked out before")
}

// TestTheRecipeForALostLaptop runs the commands of docs/reference/security.md when only the list remembers the laptop.
func TestTheRecipeForALostLaptop(t *testing.T) {
	t.Parallel()
	reader := newManualReader(t)
	server := startUp(t, t.TempDir(), "", "--listen", "127.0.0.1:0", "--name", "server", "--accept", "exec")
	laptop := startUp(t, t.TempDir(), server.join, "--listen", "127.0.0.1:0", "--name=laptop", "--join-file", "-")
	laptopID := server.awaitID(t, "laptop")
	laptop.awaitID(t, "server")
	laptop.expectOutput(t, []string{"trust", "--key", filepath.Join(reader.clone, "operator-key"), "laptop", "server"}, 0)
	laptop.killed()
	server = server.restartAlone(t, "server")

	for name, text := range map[string]string{"join": server.join, "filch.toml": "listen = \"127.0.0.1:0\"\nno-mdns = true\n"} {
		path := filepath.Join(reader.clone, name)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	blocks := codeBlocks(t, "docs/reference/security.md")
	at := slices.IndexFunc(blocks, func(block []string) bool { return strings.Contains(block[2], "filch expel laptop") })
	if at < 0 {
		t.Fatal("the page has no recipe that expels the laptop")
	}
	shell := func(script string) *exec.Cmd {
		c := exec.Command("bash", "-e", "-c", "PATH=$PWD/bin:$PATH\n"+script)
		c.Dir, c.Env = reader.clone, reader.env
		return c
	}
	defer func() {
		shell("filch leave").Run()
		steady.Until(t, "the new node has ended", func() bool { return len(reader.nodes()) == 0 })
	}()
	out, errs, code := finish(t, shell(blocks[at][2]+"filch exec --anywhere --on server echo reached"))
	if code != 0 || !strings.Contains(out, "expelled: laptop\nreached\n") {
		t.Errorf("the recipe has ended with exit code %d:\n%s%s", code, out, errs)
	}
	status, err := control.NewClient(server.socket).Secret(t.Context())
	if !slices.ContainsFunc(status.Members, func(m control.SecretMember) bool { return m.ID == laptopID && m.Has == control.IsExpelled }) {
		t.Errorf("the server has not expelled the laptop: %+v, %v", status.Members, err)
	}
}
