package compose

import (
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"net/netip"
	"os"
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
	p := DefaultPlan()
	p.Racks, p.PerRack, p.User = 2, 2, "1000:1000"
	return &p
}

// TestGolden compares the files of a plan with golden ones. Among them is the Compose file that is checked in.
func TestGolden(t *testing.T) {
	fuse := smallPlan()
	fuse.SlowCPUs, fuse.Racks, fuse.Fuse = 0, 1, true
	fuse.Program = []string{"mine", "-say", `"$HOME": #1`}
	source := DefaultPlan()
	source.User, source.Fuse, source.FromSource = "0:0", true, true
	const testbed = "../../../../testbed/"
	for name, got := range map[string][]byte{
		"two-racks.yml": smallPlan().File(), "fuse.yml": fuse.File(), "prometheus.yml": smallPlan().Scrape(),
		testbed + FileName: source.File(), testbed + ".env": []byte(source.dotEnv()),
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
		"port 70000":      func(p *Plan) { p.PagePort = 70000 },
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
			if in := p.network(n.Rack); seen[n.RackAddr] != "" || !in.Contains(n.RackAddr) {
				t.Errorf("%s has %v, as has %q; its network is %v", n.Name, n.RackAddr, seen[n.RackAddr], in)
			}
			seen[n.RackAddr] = n.Name
		}
	}
}

// TestSecretsAreThereAllOrAgain: a write that was interrupted is completed by the next one.
func TestSecretsAreThereAllOrAgain(t *testing.T) {
	for _, fails := range []string{"token", "token.env"} {
		dir := t.TempDir()
		inTheWay := filepath.Join(dir, fails)
		if err := os.Mkdir(inTheWay, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := ensureToken(dir); err == nil {
			t.Errorf("%s could not be written, and nothing was said", fails)
		}
		if err := os.Remove(inTheWay); err != nil {
			t.Fatal(err)
		}
		if err := ensureToken(dir); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"token", "token.env"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("after %s could not be written: %v", fails, err)
			}
		}
	}
}

// TestContainersKnowTheirPlan: a container derives the same nodes from its environment as the host did.
func TestContainersKnowTheirPlan(t *testing.T) {
	p := DefaultPlan()
	p.Project, p.Racks, p.Subnet = "other", 5, netip.MustParsePrefix("10.9.0.0/16")
	got, err := PlanOfContainer(func(string) string { return p.layout() })
	if err != nil || !slices.Equal(got.Nodes(), p.Nodes()) {
		t.Errorf("got %+v, %v, want %+v", got, err, p)
	}
	if _, err := PlanOfContainer(func(string) string { return "" }); err == nil {
		t.Error("there is a plan outside a container")
	}
}

// TestFaultsCanBeRepeatedAndHealed: a fault that a node already has needs no command, and healing undoes all of them.
func TestFaultsCanBeRepeatedAndHealed(t *testing.T) {
	const connect = "[network connect --ip 10.77.1.11 --alias r1n1 filch_rack1]"
	for _, c := range []struct {
		action, status string
		connected      bool
		want           string
	}{
		{Kill, "running", true, "[[kill]]"}, {Kill, "exited", true, "[]"},
		{Pause, "running", true, "[[pause]]"}, {Pause, "paused", true, "[]"}, {Pause, "exited", true, "[]"},
		{Cut, "running", true, "[[network disconnect filch_rack1]]"}, {Cut, "running", false, "[]"},
		{Heal, "running", true, "[]"}, {Heal, "running", false, "[" + connect + "]"},
		{Heal, "paused", true, "[[unpause]]"}, {Heal, "exited", false, "[" + connect + " [start]]"},
	} {
		if got := fmt.Sprint(faultCommands(c.action, smallPlan().Nodes()[0], c.status, c.connected)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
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

// documentedLabels returns the labels of every metric in docs/reference/metrics.md. A test of package node compares those with
// the metrics of a node.
func documentedLabels(t *testing.T) map[string][]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/metrics.md")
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
