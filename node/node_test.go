//go:build unix

package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"go.uber.org/goleak"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/doctor"
	"github.com/filchsched/filch/node/internal/datadir"
)

// TestZeroConfig: a node that was told nothing listens nowhere, writes nothing, knows
// itself, and leaves no goroutine behind.
func TestZeroConfig(t *testing.T) {
	defer goleak.VerifyNone(t)
	t.Chdir(t.TempDir())
	n, err := Start(t.Context(), Config{})
	if err != nil {
		t.Fatal(err)
	}
	about, err := n.About(t.Context())
	if err != nil || len(about.Listen) != 0 || about.Socket != "" || about.DataDir != "" || about.Cluster != "" || !n.Joined() {
		t.Errorf("%+v, %v", about, err)
	}
	if m := n.Members(); len(m) != 1 || m[0].ID != n.ID() || !m[0].Self || m[0].Cores < 1 {
		t.Errorf("%+v", m)
	}
	if err := n.Drain(t.Context()); err != nil {
		t.Error(err)
	}
	if err := n.Run(t.Context()); !errors.Is(err, ErrEnded) {
		t.Errorf("running again: %v", err)
	}
	if files, _ := os.ReadDir("."); len(files) != 0 {
		t.Errorf("it wrote %v", files)
	}
}

// TestANodeThatCannotConfineDoesNotStart: with "wasm" alone its owner relies on that. This program does not import exec/wasm.
func TestANodeThatCannotConfineDoesNotStart(t *testing.T) {
	if _, err := New(Config{Accept: []string{KindWasm}}); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "cannot sandbox") {
		t.Error(err)
	}
}

// TestNodeEndsWithItsContext, and leaves nothing behind, ports and sockets included.
func TestNodeEndsWithItsContext(t *testing.T) {
	defer goleak.VerifyNone(t)
	dir := t.TempDir()
	os.Chmod(dir, 0o700)
	ctx, cancel := context.WithCancel(t.Context())
	n, err := Start(ctx, Config{DataDir: dir, Listen: []string{"127.0.0.1:0"}, Socket: filepath.Join(dir, control.SocketName)})
	if err != nil {
		t.Fatal(err)
	}
	about, err := n.About(ctx)
	if err != nil || len(about.Listen) != 1 || about.Incarnation != 1 {
		t.Errorf("%+v, %v", about, err)
	}
	join, err := n.JoinString(ctx)
	if inv, bad := identity.ParseInvitation(join); err != nil || bad != nil || len(inv.Peers) != 1 || inv.Peers[0].ID.String() != n.ID() {
		t.Errorf("%v, %v", err, bad)
	}
	cancel()
	<-n.Done()
	if err := n.Err(); err != nil {
		t.Error(err)
	}
	if err := doctor.CanListen(about.Listen[0]); err != nil {
		t.Errorf("the port is still taken: %v", err)
	}
}

// TestMetricsParse as Prometheus reads them, with no peer ID in them.
func TestMetricsParse(t *testing.T) {
	defer goleak.VerifyNone(t)
	n, err := Start(t.Context(), Config{Listen: []string{"127.0.0.1:0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	const token = "0123456789abcdef"
	scrape := func(authorization string) *httptest.ResponseRecorder {
		r := httptest.NewRequest("GET", "/metrics", nil)
		r.Host = "127.0.0.1"
		r.Header.Set("Authorization", authorization)
		w := httptest.NewRecorder()
		n.Handler(token).ServeHTTP(w, r)
		return w
	}
	if w := scrape(""); w.Code != http.StatusUnauthorized {
		t.Errorf("without the token: %d", w.Code)
	}
	w := scrape("Bearer " + token)
	text := w.Body.Bytes()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	for _, name := range []string{"filch_build_info", "filch_peers", "filch_workers", "filch_refused_total", "filch_packets_sent_bytes_total", "filch_gossip_news_refused_total", "go_goroutines"} {
		if families[name] == nil {
			t.Errorf("there is no %s", name)
		}
	}
	if strings.Contains(string(text), n.ID()) {
		t.Error("a peer ID among the labels")
	}
}

// TestSettings: flags go over the environment, the environment over the file; errors say
// where.
func TestSoloExcludesJoiningInEverySpelling(t *testing.T) {
	for _, solo := range []string{"true", "1", "TRUE"} {
		var s Settings
		s.Say("solo", "FILCH_SOLO", solo)
		s.Say("listen", "--listen", "127.0.0.1:1")
		if err := s.Apply(new(Config)); err == nil || !strings.Contains(err.Error(), "cannot be combined") {
			t.Errorf("FILCH_SOLO=%s with --listen: got %v, want a refusal", solo, err)
		}
	}
}

func TestSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "filch.toml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("name = \"file\"\nworkers = 3\nlisten = [\"127.0.0.1:1\"]\nlabels = { rack = \"r1\", slot = 4 }\n")
	low, err := FileSettings(file)
	if err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"FILCH_NAME": "env", "FILCH_LISTEN": "127.0.0.1:2, [::1]:2", "FILCH_ACCEPT": ""}
	middle := EnvironmentSettings(func(k string) (string, bool) { v, ok := env[k]; return v, ok })
	var high Settings
	high.Say("name", "--name", "flag")
	var c Config
	if err := high.Over(middle.Over(low)).Apply(&c); err != nil {
		t.Fatal(err)
	}
	if c.Name != "flag" || strings.Join(c.Listen, " ") != "127.0.0.1:2 [::1]:2" || c.Workers != 3 || c.Labels["rack"] != "r1" || c.Labels["slot"] != "4" {
		t.Errorf("%+v", c)
	}
	for text, says := range map[string]string{
		"name = 1\nnmae = 2":       "nmae: unknown setting; the settings are name,",
		"name = [\"a\"]":           "name: expected a single value",
		"listen = [[1]]":           "listen: item 1 must be a string, number or boolean",
		"labels = \"a\"":           "labels: expected a table",
		"x = ":                     "filch.toml:1: ",
		"label = [\"nothing\"]":    "label: \"nothing\" is not KEY=VALUE",
		"solo = \"perhaps\"":       "solo: \"perhaps\" is not true or false",
		"carry = 2":                "carry: \"2\" is not true or false",
		"drain-timeout = \"soon\"": "drain-timeout: \"soon\" is not a duration",
		"remember = \"7 days\"":    "remember: \"7 days\" is not a duration such as 7d",
	} {
		write(text)
		s, err := FileSettings(file)
		if err == nil {
			err = s.Apply(new(Config))
		}
		if err == nil || !strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), file) {
			t.Errorf("%q: %v, want %q", text, err, says)
		}
	}
}

// TestTheRemedyForACopiedNodeWorksAsTyped: the command in the error makes the next start a new node of the same cluster.
func TestTheRemedyForACopiedNodeWorksAsTyped(t *testing.T) {
	path := filepath.Join(t.TempDir(), "it's a copy")
	start := func() nodeIdentity {
		dir, err := datadir.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		s, err := readIdentity(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	n := &Node{self: start()}
	err := n.addCopiedIdentityHint(fmt.Errorf("gossip: %w", ErrCopied))
	_, command, _ := strings.Cut(err.Error(), "first run: ")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil || command == "" {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	again := start()
	if again.identity.ID() == n.self.identity.ID() || again.grantSigningKey == n.self.grantSigningKey || again.cluster != n.self.cluster {
		t.Errorf("after %s it comes back as %s in cluster %s", command, again.identity.ID(), again.cluster.ID())
	}
}

// TestUsableMemory is the least of machine and cgroup, where they are known.
func TestUsableMemory(t *testing.T) {
	for _, c := range []struct{ machine, limit, want int64 }{
		{8 << 30, math.MaxInt64, 8 << 30}, {8 << 30, 1 << 30, 1 << 30}, {1 << 30, 8 << 30, 1 << 30},
		{0, 1 << 30, 1 << 30}, {0, math.MaxInt64, 0},
	} {
		if got := usableMemory(c.machine, c.limit); got != c.want {
			t.Errorf("machine %d, limit %d: %d, want %d", c.machine, c.limit, got, c.want)
		}
	}
}

// FuzzSettingsFile: whatever a configuration file has in it is settings or an error that
// names the file, and settings that apply make a configuration that is complete or refused.
func FuzzSettingsFile(f *testing.F) {
	f.Add("name = \"n\"\nworkers = 3\nlisten = [\"127.0.0.1:1\"]\nlabels = { rack = \"r1\", slot = 4 }\n")
	f.Add("solo = true\njoin = [\"filch1\"]")
	f.Add("labels = { a = [[]] }\nlabel = \"a=b\"")
	f.Add("accept = []\ndrain-timeout = \"1h\"\nno-mdns = false")
	path := filepath.Join(f.TempDir(), "filch.toml")
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := FileSettings(path)
		var c Config
		if err == nil {
			err = s.Apply(&c)
		}
		if err != nil {
			if !strings.Contains(err.Error(), path) {
				t.Errorf("%q: the error does not name the file: %v", text, err)
			}
			return
		}
		if c, err = c.withDefaults(); err == nil && (c.Workers < 0 || len(c.Labels) > maxLabels || len(c.Listen) > maxListenAddrs || c.Name == "") {
			t.Errorf("%q: accepted %+v", text, c)
		}
	})
}

func TestDays(t *testing.T) {
	for text, want := range map[string]time.Duration{"7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "90m": 90 * time.Minute, "d": 0, "-1d": 0, "999999999d": 0, "1.5d": 0} {
		if got, err := parseDays(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}

// TestSettingsFromWindows: a settings file reads the same in UTF-16 with a byte-order mark and other ends of lines.
func TestSettingsFromWindows(t *testing.T) {
	file := filepath.Join(t.TempDir(), "filch.toml")
	text := "\xff\xfe"
	for _, c := range "name = \"one\"\r\n" {
		text += string([]byte{byte(c), 0})
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := FileSettings(file)
	if name, _, _ := s.Said("name"); err != nil || len(name) != 1 || name[0] != "one" {
		t.Errorf("%q, %v", name, err)
	}
}
