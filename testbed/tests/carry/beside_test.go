//go:build system && linux

package carry

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// A chore is a script that people have today. In it, RUN is GNU parallel or filch run, and PIPE the same with --pipe, which divides a stream at home. xargs does the same work in its own words.
type chore struct {
	name   string
	needs  []string // programs
	files  map[string]string
	script string
	xargs  string
}

// chores are image conversion, grep over gzip files, a C project, pages of a PDF, and a large CSV file in pieces.
func chores() []chore {
	images, logs, code := map[string]string{"out/.keep": ""}, make(map[string]string), map[string]string{"src/all.h": "int total(int);\n"}
	main := "#include <stdio.h>\n#include \"all.h\"\n"
	calls := ""
	for i := range 12 {
		images[fmt.Sprintf("in/%d.ppm", i)] = "P6 600 450 255\n" + string(bytes.Repeat([]byte{byte(i * 20), 200, byte(i)}, 600*450))
		logs[fmt.Sprintf("log %d", i)] = strings.Repeat(fmt.Sprintf("request %d ok\nrequest %d failed\n", i, i), 40_000)
		body := ""
		for j := range 150 {
			body += fmt.Sprintf("static int f%d(int n) { for (int k = 0; k < %d; k++) n = n * 31 + k; return n; }\n", j, j)
		}
		code[fmt.Sprintf("src/f%d.c", i)] = fmt.Sprintf("#include \"all.h\"\n%sint part%d(void) { return f3(%d) + f149(2); }\n", body, i, i)
		main += fmt.Sprintf("int part%d(void);\n", i)
		calls += fmt.Sprintf(" + part%d()", i)
	}
	code["src/main.c"] = main + "int main(void) { printf(\"%d\\n\", 0" + calls + "); }\n"
	var table strings.Builder
	table.WriteString("id,value\n")
	for i := range 60_000 {
		fmt.Fprintf(&table, "%d,%d\n", i, i%977)
	}
	const sum = `awk -F, "NR > 1 { n += \$2 } END { print n }"`
	return []chore{
		{name: "images (netpbm)", needs: []string{"pamscale", "pnmtopng"}, files: images,
			script: `RUN 'pamscale 0.5 {} | pnmtopng > out/{/.}.png' ::: in/*.ppm`,
			xargs:  `ls in/*.ppm | xargs -P2 -I@ sh -c 'pamscale 0.5 @ | pnmtopng > out/$(basename @ .ppm).png'`},
		{name: "grep over gzip files", needs: []string{"gzip", "zgrep"}, files: logs,
			script: `gzip -1n log*; RUN --tag 'zgrep -c failed {}' ::: *.gz | sort`,
			xargs:  `gzip -1n log*; printf '%s\0' *.gz | xargs -0 -P2 -I@ sh -c 'printf "%s\t%s\n" "$1" "$(zgrep -c failed "$1")"' sh @ | sort`},
		{name: "a C project", needs: []string{"gcc"}, files: code,
			script: `RUN gcc -O2 -c {} -o {.}.o ::: src/*.c && gcc src/*.o -o program && ./program`,
			xargs:  `ls src/*.c | sed 's/\.c$//' | xargs -P2 -I@ gcc -O2 -c @.c -o @.o && gcc src/*.o -o program && ./program`},
		{name: "pages of a PDF to PNG (poppler)", needs: []string{"pdftoppm"}, files: map[string]string{"doc.pdf": document(9)},
			script: `seq 9 | RUN pdftoppm -r 150 -png -f {} -l {} doc.pdf page`,
			xargs:  `seq 9 | xargs -P2 -I@ pdftoppm -r 150 -png -f @ -l @ doc.pdf page`},
		{name: "a CSV file in pieces", needs: []string{"awk", "split"}, files: map[string]string{"all.csv": table.String()},
			script: `PIPE --header : -N 10000 'cat > part{#}.csv' < all.csv; RUN '` + sum + ` {} > {.}.sum' ::: part*.csv; cat *.sum`,
			xargs: `tail -n +2 all.csv | split -l 10000 -a1 --numeric-suffixes=1 --additional-suffix=.csv --filter='(head -1 all.csv; cat) > $FILE' - part
				ls part*.csv | sed 's/\.csv$//' | xargs -P2 -I@ sh -c '` + sum + ` @.csv > @.sum'; cat *.sum`},
	}
}

// do runs a script at home, in a new folder with the files of a chore, and returns what it printed, what it left and how long it took.
func (r *rig) do(t *testing.T, c *chore, script string) (out string, left []string, took time.Duration) {
	t.Helper()
	dir := r.folder(t, "chore", c.files)
	defer os.RemoveAll(dir)
	sh := r.home.In("bash", "-c", script)
	sh.Dir = dir
	sh.Env = append(os.Environ(), "FILCH_SOCKET="+r.home.Socket(), "HOME="+t.TempDir())
	var said, wrong bytes.Buffer
	sh.Stdout, sh.Stderr = &said, &wrong
	begun := time.Now()
	if err := sh.Run(); err != nil {
		t.Errorf("%s: %v: %s\n%s", c.name, err, script, wrong.String())
	}
	return said.String(), contents(t, dir), time.Since(begun)
}

// TestChoresBesideOthers: parallel, xargs, filch at home and filch over the other nodes, to which the files travel, leave the same. The times are those of one alternating run; on a
// machine with other work they mean little.
func TestChoresBesideOthers(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		const rounds = 3
		run := r.program + " run -j2 "
		for _, c := range chores() {
			if i := slices.IndexFunc(append(c.needs, "parallel"), func(name string) bool { _, err := exec.LookPath(name); return err != nil }); i >= 0 {
				t.Logf("SKIPPED: %s: install %s", c.name, append(c.needs, "parallel")[i])
				continue
			}
			ways := []struct{ name, script string }{
				{"filch", strings.NewReplacer("RUN", run+"--local", "PIPE", run+"--local --pipe").Replace(c.script)},
				{"parallel", strings.NewReplacer("RUN", "parallel -j2", "PIPE", "parallel -j2 --pipe").Replace(c.script)},
				{"xargs", c.xargs},
				{"three nodes", strings.NewReplacer("RUN", r.program+" run --carry --avoid home", "PIPE", run+"--pipe").Replace(c.script)},
			}
			times := make([][]time.Duration, len(ways))
			var want string
			var files []string
			for range rounds {
				for i, way := range ways {
					out, left, took := r.do(t, &c, way.script)
					times[i] = append(times[i], took)
					if files == nil {
						want, files = out, left
					}
					if a, b := missing(files, left), missing(left, files); out != want || len(a)+len(b) > 0 {
						t.Errorf("%s by %s: printed %.200q, filch %.200q; files that differ: %q, %q", c.name, way.name, out, want, a, b)
					}
				}
			}
			line := ""
			for i, way := range ways {
				slices.Sort(times[i])
				line += fmt.Sprintf("  %s %.2f", way.name, float64(times[i][rounds/2])/float64(times[0][rounds/2]))
			}
			t.Logf("%-32s %3d files the same; filch %v; times of it:%s", c.name+":", len(files), times[0][rounds/2].Round(10*ms), line)
		}
	})
}
