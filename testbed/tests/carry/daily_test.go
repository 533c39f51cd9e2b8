//go:build system && linux

package carry

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// A pipeline is what people do each day, in a folder with these files.
type pipeline struct {
	name  string
	needs []string // programs
	files map[string]string
	args  []string // of filch run
	home  bool     // it changes a file with several names: commands that do run at home
}

const inputs = 8

func pipelines() []pipeline {
	images, logs, data := make(map[string]string), make(map[string]string), make(map[string]string)
	var names [3][]string
	for i := range inputs {
		image := fmt.Sprintf("in/%d.ppm", i)
		images[image] = "P6 200 150 255\n" + string(bytes.Repeat([]byte{byte(i * 30), 200, byte(i)}, 200*150))
		log := fmt.Sprintf("log %d.txt", i)
		logs[log] = strings.Repeat(fmt.Sprintf("line of log %d\n", i), 50_000)
		table := fmt.Sprintf("data/%d.csv", i)
		data[table] = fmt.Sprintf("a,b\n1,%d\n2,%d\n", i, 2*i)
		names[0], names[1], names[2] = append(names[0], image), append(names[1], log), append(names[2], table)
	}
	images["out/.keep"] = ""
	data["report.py"] = "import sys, json, csv\nfrom lib import sums\nfrom lib.names import NAME\nrows = list(csv.DictReader(open(sys.argv[1])))\n" +
		"json.dump({NAME: sums.total(rows)}, open(sys.argv[1] + '.json', 'w'))\nprint(sums.total(rows))\n"
	data["lib/__init__.py"], data["lib/names.py"] = "", "NAME = 'sum'\n"
	data["lib/sums.py"] = "def total(rows):\n    return sum(int(r['b']) for r in rows)\n"
	code := map[string]string{
		"go.mod": "module example.org/sum\n\ngo 1.21\n", "sum.go": "package sum\n\nfunc Sum(a, b int) int { return a + b }\n", "testdata/two": "2",
		"sum_test.go": "package sum\n\nimport (\n\t\"os\"\n\t\"testing\"\n)\n\nfunc TestSum(t *testing.T) {\n\tif b, err := os.ReadFile(\"testdata/two\"); err != nil || string(b) != \"2\" || Sum(1, 1) != 2 {\n\t\tt.Error(err)\n\t}\n}\n\n" +
			"func TestMade(t *testing.T) {\n\tif err := os.WriteFile(\"made\", []byte(\"x\"), 0o644); err != nil {\n\t\tt.Error(err)\n\t}\n}\n",
	}
	links := map[string]string{"in/a": "a", "in/b": linkTo + "in/a", "log": "", "log.too": linkTo + "log"}
	return []pipeline{
		{"images (netpbm)", []string{"pamscale", "pnmtopng"}, images, append([]string{"-k", "pamscale 0.5 {} | pnmtopng > out/{/.}.png", ":::"}, names[0]...), false},
		{"gzip", []string{"gzip"}, logs, append([]string{"-k", "gzip -9n {} && echo {}", ":::"}, names[1]...), false},
		{"a Python script with its modules", []string{"python3"}, data, append([]string{"-k", "python3 report.py {}", ":::"}, names[2]...), false},
		{"tests of a Go package", []string{"go"}, code, []string{"-k", "go test -run {} . | cut -f1", ":::", "TestSum", "TestMade"}, false},
		{"hard links (cp -l, ln, tar)", []string{"tar"}, links, []string{"-k", "-j1", "cp -al in out{} && echo {} > new{} && ln new{} out{}/new && echo done >> log.too && tar c in out{} new{} | tar tv | grep -c 'link to'", ":::", "1", "2", "3"}, true},
		{"pages of a PDF (poppler)", []string{"pdftotext"}, map[string]string{"doc.pdf": document(4)}, []string{"-k", "pdftotext -f {} -l {} doc.pdf page{}.txt && cat page{}.txt", ":::", "1", "2", "3", "4"}, false},
	}
}

// document is a PDF with a line of text on each page.
func document(pages int) string {
	var b strings.Builder
	var at []int
	object := func(text string) {
		at = append(at, b.Len())
		fmt.Fprintf(&b, "%d 0 obj\n%s\nendobj\n", len(at), text)
	}
	b.WriteString("%PDF-1.4\n")
	var kids []string
	for i := range pages {
		kids = append(kids, fmt.Sprint(4+2*i, " 0 R"))
	}
	object("<< /Type /Catalog /Pages 2 0 R >>")
	object(fmt.Sprintf("<< /Type /Pages /Count %d /Kids [%s] >>", pages, strings.Join(kids, " ")))
	object("<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica >>")
	for i := range pages {
		object(fmt.Sprintf("<< /Type /Page /Parent 2 0 R /MediaBox [0 0 300 300] /Contents %d 0 R /Resources << /Font << /F 3 0 R >> >> >>", 5+2*i))
		text := fmt.Sprintf("BT /F 24 Tf 50 150 Td (This is page %d) Tj ET", i+1)
		object(fmt.Sprintf("<< /Length %d >>\nstream\n%s\nendstream", len(text), text))
	}
	xref := b.Len()
	fmt.Fprintf(&b, "xref\n0 %d\n0000000000 65535 f \n", len(at)+1)
	for _, offset := range at {
		fmt.Fprintf(&b, "%010d 00000 n \n", offset)
	}
	fmt.Fprintf(&b, "trailer\n<< /Size %d /Root 1 0 R >>\nstartxref\n%d\n%%%%EOF\n", len(at)+1, xref)
	return b.String()
}

// TestCarryIsNamedWhereItHelps: a run that stays at home because the others lack its directory says so in one line.
func TestCarryIsNamedWhereItHelps(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		dir := r.folder(t, "stays", map[string]string{"a": ""})
		for flag, want := range map[string]int{"--carry=false": 1, "--carry": 0} {
			_, errs, code := r.run(t, dir, "run", flag, "sleep 1 #", ":::", "1", "2", "3", "4", "5", "6")
			if code != 0 || strings.Count(errs, "\n") != want || strings.Count(errs, "use --carry") != want {
				t.Errorf("%s: exit %d: %s", flag, code, errs)
			}
			t.Logf("%s: %q", flag, errs)
		}
	})
}

// TestCommandsThatShareALogSpread runs 30 commands that write different files in one directory and append to one log.
// None of them may conflict, and every node must get some.
func TestCommandsThatShareALogSpread(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		dir := r.folder(t, "spread", map[string]string{"log": ""})
		var inputs []string
		for i := range 30 {
			inputs = append(inputs, fmt.Sprintf("%02d", i))
		}
		_, errs, code := r.run(t, dir, append([]string{"run", "--carry", "--joblog", "/run/log", "sleep 1; echo {} >{}.out; echo {} >>log", ":::"}, inputs...)...)
		if code != 0 || strings.Contains(errs, "this machine") {
			t.Errorf("exit %d: %s", code, errs)
		}
		for _, input := range inputs {
			if text, err := os.ReadFile(dir + "/" + input + ".out"); string(text) != input+"\n" {
				t.Errorf("%s.out contains %q: %v", input, text, err)
			}
		}
		log, _ := os.ReadFile(dir + "/log")
		if lines := slices.Sorted(strings.FieldsSeq(string(log))); !slices.Equal(lines, inputs) {
			t.Errorf("the log has the lines %q, want each input once", lines)
		}
		jobLog, _ := os.ReadFile("/run/log")
		byNode := make(map[string]int)
		for _, line := range strings.Split(string(jobLog), "\n")[1:] {
			if fields := strings.Split(line, "\t"); len(fields) > 1 {
				byNode[fields[1]]++
			}
		}
		want := 3
		if r.far == nil {
			want = 2
		}
		// A node starts with one command for each of its workers, and has at most two. It must get more after these.
		if len(byNode) != want || slices.Min(slices.Collect(maps.Values(byNode))) <= 2 {
			t.Errorf("want more than two commands on each of %d nodes", want)
		}
		t.Logf("commands by node: %v", byNode)
	})
}

// TestDailyWork: what other nodes make is what the home makes alone.
func TestDailyWork(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		useDefaultGoDirectories(t)
		for i, p := range pipelines() {
			have := slices.DeleteFunc(slices.Clone(p.needs), func(name string) bool { _, err := exec.LookPath(name); return err != nil })
			if len(have) < len(p.needs) {
				t.Logf("SKIPPED: %s: this machine has not all of %q", p.name, p.needs)
				continue
			}
			dir := r.folder(t, fmt.Sprint(i), p.files)
			begun := time.Now()
			want, errs, code := r.run(t, dir, append([]string{"run", "--local"}, p.args...)...)
			if code != 0 {
				t.Errorf("%s: alone: exit %d: %s", p.name, code, errs)
				continue
			}
			middle := time.Now()
			here := contents(t, dir)
			os.RemoveAll(dir)
			r.folder(t, fmt.Sprint(i), p.files)
			where := r.others()
			if p.home {
				where = []string{"--carry"}
			}
			begunThere := time.Now()
			got, errs, code := r.run(t, dir, append(append([]string{"run", "--joblog", "/run/log"}, where...), p.args...)...)
			took := time.Since(begunThere)
			if code != 0 || got != want {
				t.Errorf("%s: exit %d: %s\nprinted %q\nalone   %q", p.name, code, errs, got, want)
			}
			there := contents(t, dir)
			if a, b := missing(here, there), missing(there, here); len(a)+len(b) > 0 {
				t.Errorf("%s: only alone %q\nonly carried %q", p.name, a, b)
			}
			log, _ := os.ReadFile("/run/log")
			by := make(map[string]int)
			for _, line := range strings.Split(string(log), "\n")[1:] {
				if f := strings.Split(line, "\t"); len(f) > 1 {
					by[f[1]]++
				}
			}
			t.Logf("%-34s %2d files the same; alone %6v, on the others %6v, by %v", p.name+":", len(there), middle.Sub(begun).Round(10*ms), took.Round(10*ms), by)
		}
	})
}
