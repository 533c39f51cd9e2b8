package carry

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
)

// BenchmarkAnotherProcess has a new process of the home say what has changed in the folders that a compiler looks into: with filch exec each command has one.
func BenchmarkAnotherProcess(b *testing.B) {
	_, o, dir, _ := shown(b, map[string]string{"a.c": "int main(void) { return 0; }\n"})
	names := 0
	for _, at := range []string{"/", "/etc", "/usr", "/usr/bin", "/usr/lib", "/usr/lib/x86_64-linux-gnu", "/usr/include", "/usr/include/x86_64-linux-gnu", "/usr/lib/gcc/x86_64-linux-gnu/12", filepath.Dir(dir), dir} {
		f, err := o.List(b.Context(), at)
		if err != nil {
			b.Fatal(err)
		}
		names += len(f.Entries)
	}
	for b.Loop() {
		m, err := machine.Open(machine.Project{Dir: dir})
		if err != nil {
			b.Fatal(err)
		}
		l, _ := o.changedDirsQuery(0)
		o.mu.Lock()
		for at, f := range o.listings {
			l.Knows = append(l.Knows, pathValue{at, f.sum})
		}
		o.mu.Unlock()
		if s, err := answerMachineQuery(m, &l); err != nil || len(s.Folders) > 0 {
			b.Fatal(len(s.Folders), err)
		}
		m.Close()
	}
	b.ReportMetric(float64(names), "names")
}

// BenchmarkManyOpens has a command read 5,000 files of 10 kB, one after the other.
func BenchmarkManyOpens(b *testing.B) {
	files := make(map[string]string)
	for i := range 5000 {
		files[fmt.Sprintf("d%d/%d", i%50, i)] = strings.Repeat(fmt.Sprintf("%09d\n", i), 1000)
	}
	for b.Loop() {
		b.StopTimer()
		_, o, dir, _ := shown(b, files)
		all := make(map[string]tree.Folder)
		for i := range 50 {
			at := filepath.Join(dir, fmt.Sprint("d", i))
			names, _ := filepath.Glob(filepath.Join(at, "*"))
			for _, name := range names {
				_ = os.Chmod(name, 0o600) // else the peer takes it from this disk
			}
			f, err := o.List(b.Context(), at)
			if err != nil {
				b.Fatal(err)
			}
			all[at] = f
		}
		b.StartTimer()
		end := o.startPrefetch(b.Context())
		for _, at := range slices.Sorted(maps.Keys(all)) {
			for _, e := range all[at].Entries {
				o.read(b, filepath.Join(at, e.Name), &e)
			}
		}
		end()
	}
}
