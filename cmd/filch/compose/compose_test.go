package compose

import (
	"debug/elf"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

var update = flag.Bool("update", false, "write the golden files anew")

func smallPlan() *Plan {
	return &Plan{Project: "filch", Racks: 2, PerRack: 2, CPUs: 1, SlowCPUs: 0.25, Subnet: netip.MustParsePrefix("10.77.0.0/16"), User: "1000:1000"}
}

// TestGolden compares the files of a plan with golden ones.
func TestGolden(t *testing.T) {
	fuse := smallPlan()
	fuse.SlowCPUs, fuse.Racks, fuse.Fuse = 0, 1, true
	for name, got := range map[string][]byte{
		"two-racks.yml": smallPlan().File(), "fuse.yml": fuse.File(), "prometheus.yml": smallPlan().Scrape(),
	} {
		file := filepath.Join("testdata", name)
		if *update {
			if err := os.WriteFile(file, got, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(file)
		if err != nil || string(want) != string(got) {
			t.Errorf("%s (%v), -update writes it anew:\n%s", name, err, got)
		}
	}
}

// TestPlansThatCannotBe: each is refused with an error that names the problem.
func TestPlansThatCannotBe(t *testing.T) {
	if err := smallPlan().Check(); err != nil {
		t.Fatal(err)
	}
	for says, change := range map[string]func(*Plan){
		`project "Filch"`: func(p *Plan) { p.Project = "Filch" },
		"0 racks":         func(p *Plan) { p.Racks = 0 },
		"in each of 2":    func(p *Plan) { p.PerRack = MaxNodes },
		"CPUs per node":   func(p *Plan) { p.CPUs = 0 },
		"at most 4096":    func(p *Plan) { p.CPUs = math.Inf(1) },
		"the slow node":   func(p *Plan) { p.SlowCPUs = -1 },
		"subnet":          func(p *Plan) { p.Subnet = netip.MustParsePrefix("10.77.1.0/24") },
		"user":            func(p *Plan) { p.User = "me\nroot: x" },
	} {
		p := smallPlan()
		change(p)
		if err := p.Check(); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}

// TestAddressesAreUnique: at the largest size no two nodes share an address, and none lies outside its network.
func TestAddressesAreUnique(t *testing.T) {
	p := smallPlan()
	for _, size := range [][2]int{{1, MaxNodes}, {MaxRacks, MaxNodes / MaxRacks}} {
		p.Racks, p.PerRack = size[0], size[1]
		if err := p.Check(); err != nil {
			t.Fatal(err)
		}
		seen := make(map[netip.Addr]string)
		for _, n := range p.Nodes() {
			for addr, in := range map[netip.Addr]netip.Prefix{n.RackAddr: p.network(n.Rack), n.BackboneAddr: p.network(backboneThirdOctet)} {
				if seen[addr] != "" || !in.Contains(addr) {
					t.Errorf("%s has %v, as has %q; its network is %v", n.Name, addr, seen[addr], in)
				}
				seen[addr] = n.Name
			}
		}
	}
}

// TestWriteKeepsWhatIsNotItsOwn: Write refuses a directory with other files in it, and creates a secret only once.
func TestWriteKeepsWhatIsNotItsOwn(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := checkStatic(self, ""); err != nil {
		t.Skip("the test binary is not static: ", err)
	}
	dir, parts := t.TempDir(), Parts{Filch: self}
	if err := os.WriteFile(filepath.Join(dir, "precious"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := smallPlan().Write(dir, parts, ""); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("a directory with something in it: %v", err)
	}
	dir = filepath.Join(t.TempDir(), "new")
	var joins []string
	for range 2 {
		if err := smallPlan().Write(dir, parts, ""); err != nil {
			t.Fatal(err)
		}
		join, err := os.ReadFile(filepath.Join(dir, "join"))
		if err != nil {
			t.Fatal(err)
		}
		joins = append(joins, string(join))
	}
	if joins[0] != joins[1] {
		t.Error("the second time the cluster's secret is another one")
	}
	for _, secret := range []string{"join", "token", "token.env"} {
		if about, err := os.Stat(filepath.Join(dir, secret)); err != nil || about.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", secret, about.Mode(), err)
		}
	}
	file, err := os.ReadFile(filepath.Join(dir, FileName))
	if err != nil || strings.Contains(string(file), strings.TrimSpace(joins[0])) {
		t.Errorf("the compose file has the secret (%v)", err)
	}
}

// TestProgramsThatCannotRunThere are refused before an image is built.
func TestProgramsThatCannotRunThere(t *testing.T) {
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := checkStatic(script, ""); err == nil || !strings.Contains(err.Error(), "not a Linux executable") {
		t.Error(err)
	}
	hello := filepath.Join(t.TempDir(), "hello.go")
	if err := os.WriteFile(hello, []byte("package main\n\nfunc main() {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "program")
	build := exec.Command("go", "build", "-o", program, hello)
	build.Env = append(os.Environ(), "GOOS=linux", "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	text, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	binary.LittleEndian.PutUint16(text[18:], uint16(elf.EM_AARCH64)) // only the header counts; compiling for arm64 begins with the runtime
	if err := os.WriteFile(program, text, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := checkStatic(program, "arm64"); err != nil {
		t.Error(err)
	}
	if err := checkStatic(program, "amd64"); err == nil || !strings.Contains(err.Error(), "GOARCH=amd64") {
		t.Errorf("a program for another architecture: %v", err)
	}
}

// TestComposeTakesTheFile: docker-compose, where it is installed, reads the file.
func TestComposeTakesTheFile(t *testing.T) {
	name, err := exec.LookPath("docker-compose")
	if err != nil {
		t.Skip("there is no docker-compose here")
	}
	dir := t.TempDir()
	for file, text := range map[string]string{FileName: string(smallPlan().File()), "token.env": "A=b\n", "join": "", "token": ""} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, profile := range []string{"none", MetricsProfile} {
		c := exec.Command(name, "--profile", profile, "config")
		c.Dir = dir
		out, err := c.CombinedOutput()
		if err != nil || !strings.Contains(string(out), "ipv4_address: 10.77.255.14") {
			t.Errorf("profile %s: %v\n%s", profile, err, out)
		}
	}
}

// TestSecretsAreThereAllOrAgain: a write that was interrupted is completed by the next one.
func TestSecretsAreThereAllOrAgain(t *testing.T) {
	for _, fails := range []string{"token", "token.env", "join"} {
		dir := t.TempDir()
		inTheWay := filepath.Join(dir, fails)
		if err := os.Mkdir(inTheWay, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := ensureSecrets(dir); err == nil && fails != "join" {
			t.Errorf("%s could not be written, and nothing was said", fails)
		}
		if err := os.Remove(inTheWay); err != nil {
			t.Fatal(err)
		}
		if err := ensureSecrets(dir); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"token", "token.env", "join"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("after %s could not be written: %v", fails, err)
			}
		}
	}
}

// TestOneNameInTheImage belongs to one program.
func TestOneNameInTheImage(t *testing.T) {
	for _, names := range [][]string{{"/a/filch"}, {"/a/x", "/b/x"}} {
		if err := (&Parts{Filch: "/bin/filch", Programs: names}).check(""); err == nil || !strings.Contains(err.Error(), "the same name") {
			t.Errorf("%s: %v", names, err)
		}
	}
}

// TestShellThatNeedsLibrariesIsNone: many systems have a busybox that needs libraries, and the image has none.
func TestShellThatNeedsLibrariesIsNone(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil || checkStatic(sh, "") == nil {
		t.Skip("there is no program with libraries here to try it with")
	}
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	if _, err := FindShell(""); err == nil || !strings.Contains(err.Error(), "busybox is not installed") {
		t.Errorf("without any: %v", err)
	}
	if err := os.Symlink(sh, filepath.Join(bin, "busybox")); err != nil {
		t.Fatal(err)
	}
	if _, err := FindShell(""); err == nil || !strings.Contains(err.Error(), "needs shared libraries") {
		t.Errorf("one with libraries: %v", err)
	}
}

// documentedLabels returns the labels of every metric in docs/metrics.md. A test of package node compares those with
// the metrics of a node.
func documentedLabels(t *testing.T) map[string][]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string][]string)
	for _, m := range regexp.MustCompile("`(filch_[a-z_]+)(?:\\{([a-z,]+)\\})?`").FindAllStringSubmatch(string(page), -1) {
		all[m[1]] = strings.FieldsFunc(m[2], func(r rune) bool { return r == ',' })
	}
	delete(all, "filch_journal_fsync_seconds") // documented as missing
	for _, name := range []string{"process_cpu_seconds_total", "process_resident_memory_bytes"} {
		all[name] = nil
	}
	for name := range all { // labels that every Prometheus adds
		all[name] = append(all[name], "job", "instance")
	}
	return all
}

var (
	metricInQuery  = regexp.MustCompile(`\b((?:filch|process|go)_[a-z_]+)(?:\{([^}]*)\})?`)
	groupedInQuery = regexp.MustCompile(`\b(?:by|without|on) \(([^)]*)\)`)
	sumInQuery     = regexp.MustCompile(`\b(?:sum|min|max|avg|count)\(`)
	labelInLegend  = regexp.MustCompile(`\{\{(\w+)\}\}`)
)

// unknownInQuery returns the metrics and labels in a query that nodes do not have, and those in its legend that
// the query removes.
func unknownInQuery(has map[string][]string, query, legend string) (wrong []string) {
	metrics := metricInQuery.FindAllStringSubmatch(query, -1)
	if len(metrics) == 0 {
		return []string{"no metric"}
	}
	var grouped []string
	for _, m := range groupedInQuery.FindAllStringSubmatch(query, -1) {
		grouped = append(grouped, strings.Split(m[1], ", ")...)
	}
	left := grouped // labels of the result
	for _, m := range metrics {
		name, bucket := strings.CutSuffix(m[1], "_bucket")
		labels, known := has[name]
		if !known {
			wrong = append(wrong, "metric "+name)
		}
		if bucket {
			labels = append(slices.Clone(labels), "le")
		}
		if grouped == nil && !sumInQuery.MatchString(query) {
			left = labels
		}
		asked := slices.Clone(grouped)
		for _, matcher := range strings.FieldsFunc(m[2], func(r rune) bool { return r == ',' }) {
			label, _, _ := strings.Cut(matcher, "=")
			asked = append(asked, strings.TrimRight(strings.TrimSpace(label), "!"))
		}
		for _, label := range asked {
			if !slices.Contains(labels, label) {
				wrong = append(wrong, fmt.Sprintf("label %s of %s", label, name))
			}
		}
	}
	for _, m := range labelInLegend.FindAllStringSubmatch(legend, -1) {
		if !slices.Contains(left, m[1]) {
			wrong = append(wrong, "legend "+m[1])
		}
	}
	return wrong
}

// TestDashboardAsksForWhatThereIs: its queries use metrics and labels that nodes have, with any configuration of Prometheus.
func TestDashboardAsksForWhatThereIs(t *testing.T) {
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(Dashboard, &board); err != nil {
		t.Fatal(err)
	}
	has, asked := documentedLabels(t), 0
	for _, p := range board.Panels {
		for _, q := range p.Targets {
			asked++
			for _, wrong := range unknownInQuery(has, q.Expr, q.LegendFormat) {
				t.Errorf("%s: there is no %s: %s", p.Title, wrong, q.Expr)
			}
		}
	}
	if asked < 10 {
		t.Errorf("only %d queries", asked)
	}
}

// TestAlertsAskForWhatThereIs, also in their texts.
func TestAlertsAskForWhatThereIs(t *testing.T) {
	text, err := os.ReadFile("metrics/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	has, rules := documentedLabels(t), strings.Split(string(text), "- alert: ")[1:]
	for _, rule := range rules {
		name, _, _ := strings.Cut(rule, "\n")
		_, query, _ := strings.Cut(rule, "expr: ")
		query, texts, _ := strings.Cut(query, "labels: ")
		texts = strings.NewReplacer("{{ $labels.", "{{", " }}", "}}").Replace(texts)
		for _, wrong := range unknownInQuery(has, query, texts) {
			t.Errorf("%s: there is no %s", name, wrong)
		}
	}
	if len(rules) < 5 {
		t.Errorf("only %d rules", len(rules))
	}
}

// TestQueriesInVainAreFound by askedInVain.
func TestQueriesInVainAreFound(t *testing.T) {
	has := map[string][]string{"filch_steals_total": {"level", "node"}, "filch_wait_seconds": {"kind"}}
	for _, c := range []struct{ query, legend, wrong string }{
		{`sum by (level) (rate(filch_steals_total{node="a"}[10s]))`, "{{level}}", ""},
		{`histogram_quantile(0.5, sum by (le, kind) (rate(filch_wait_seconds_bucket[30s])))`, "{{kind}}", ""},
		{`sum(filch_stolen_total)`, "", "metric filch_stolen_total"},
		{`sum by (rack) (filch_steals_total)`, "", "label rack of filch_steals_total"},
		{`filch_steals_total{level="rack", result!="ran"}`, "", "label result of filch_steals_total"},
		{`sum by (le) (filch_steals_total)`, "", "label le of filch_steals_total"},
		{`sum by (level) (filch_steals_total)`, "{{node}}", "legend node"},
		{`sum(filch_steals_total)`, "{{level}}", "legend level"},
		{`filch_steals_total > 0`, "{{level}} {{kind}}", "legend kind"},
		{`1 + 1`, "", "no metric"},
	} {
		if wrong := strings.Join(unknownInQuery(has, c.query, c.legend), "; "); wrong != c.wrong {
			t.Errorf("%s, %q: %q, want %q", c.query, c.legend, wrong, c.wrong)
		}
	}
}
