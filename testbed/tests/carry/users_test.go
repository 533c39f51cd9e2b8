//go:build system && linux

package carry

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// pieceSize is the size of the files that the users compress.
const pieceSize = 512 << 10

// A user compresses files that only one laptop has.
type user struct {
	compressor string // the program, which also names the job
	suffix     string // of the files that the compressor writes
	source     string // a directory of the Go installation; the files are pieces of its archive
	files      int

	dir    string
	laptop *nodes.Process
	pieces [][]byte
	tasks  []parallel.Entry // from the job log, once the run has ended
}

func (u *user) fileName(i int) string { return fmt.Sprintf("piece-%03d", i) }
func (u *user) joblog() string        { return u.dir + ".log" }

// makeFiles fills the user's directory with the first pieces of an archive of its source.
func (u *user) makeFiles(t *testing.T, r *rig) {
	t.Helper()
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	tar := exec.Command("tar", "-C", strings.TrimSpace(string(root)), "-chf", "-", u.source)
	archive, err := tar.StdoutPipe()
	if err == nil {
		err = tar.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer tar.Wait()
	defer archive.Close()
	files := make(map[string]string)
	for i := range u.files {
		piece := make([]byte, pieceSize)
		if _, err := io.ReadFull(archive, piece); err != nil {
			t.Fatalf("piece %d of %s: %v", i, u.source, err)
		}
		u.pieces, files[u.fileName(i)] = append(u.pieces, piece), string(piece)
	}
	u.dir = r.folder(t, u.compressor, files)
}

// start starts the user's "filch run". The returned function waits for it and reads its job log.
func (u *user) start(t *testing.T, r *rig) (wait func()) {
	t.Helper()
	args := []string{r.program, "run", "--carry", "--socket", u.laptop.Socket(), "--job", u.compressor, "--joblog", u.joblog(),
		u.compressor + " {}", ":::"}
	for i := range u.files {
		args = append(args, u.fileName(i))
	}
	var stderr spaces.Log
	cmd := u.laptop.In(args...)
	cmd.Dir, cmd.Stderr = u.dir, &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := cmd.Wait(); err != nil {
			t.Fatalf("%s: %v\n%s", u.compressor, err, &stderr)
		}
		log, err := os.ReadFile(u.joblog())
		if err == nil {
			_, err = parallel.ReadJoblog(bytes.NewReader(log), func(e parallel.Entry, _ int64) { u.tasks = append(u.tasks, e) })
		}
		if err != nil || len(u.tasks) != u.files {
			t.Fatalf("%s: the job log has %d tasks, want %d: %v", u.compressor, len(u.tasks), u.files, err)
		}
		slices.SortFunc(u.tasks, func(a, b parallel.Entry) int { return a.Start.Compare(b.Start) })
	}
}

// verify checks that every file has been replaced by a compressed file with the same contents.
func (u *user) verify(t *testing.T) {
	t.Helper()
	if names, err := os.ReadDir(u.dir); len(names) != u.files {
		t.Errorf("%s: the directory has %d files, want %d: %v", u.compressor, len(names), u.files, err)
	}
	for i, want := range u.pieces {
		path := filepath.Join(u.dir, u.fileName(i)+u.suffix)
		if got, err := exec.Command(u.compressor, "-dc", path).Output(); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s does not decompress to the original file: %v", path, err)
		}
	}
}

// cores returns the mean number of the user's commands that ran between two times.
func (u *user) cores(from, to time.Time) float64 {
	var sum time.Duration
	for _, e := range u.tasks {
		start := e.Start.Sub(from)
		sum += max(0, min(start+e.Took, to.Sub(from))-max(start, 0))
	}
	return float64(sum) / float64(to.Sub(from))
}

func (u *user) firstStart() time.Time { return u.tasks[0].Start }
func (u *user) lastStart() time.Time  { return u.tasks[len(u.tasks)-1].Start }

// timeline draws the cores that each user held, in about 25 rows.
func timeline(first, second *user) string {
	begin, end := first.firstStart(), first.firstStart()
	for _, e := range slices.Concat(first.tasks, second.tasks) {
		if at := e.Start.Add(e.Took); at.After(end) {
			end = at
		}
	}
	step := max(time.Second, (end.Sub(begin) / 25).Round(time.Second))
	var b strings.Builder
	fmt.Fprintf(&b, "%5s %6s %6s\n", "time", first.compressor, second.compressor)
	for at := begin; at.Before(end); at = at.Add(step) {
		x, y := first.cores(at, at.Add(step)), second.cores(at, at.Add(step))
		bars := strings.Repeat("#", int(3*x+.5)) + strings.Repeat("o", int(3*y+.5))
		fmt.Fprintf(&b, "%3.0f s %6.1f %6.1f  %s\n", at.Sub(begin).Seconds(), x, y, bars)
	}
	return b.String()
}

// TestTwoUsersShareFourMachines has two users compress files with "filch run --carry", each on a laptop with one
// worker, beside four machines that have two workers each and none of the files or programs. The second user starts
// when the first has the whole cluster. While both have tasks waiting, each must hold about half of the cores.
func TestTwoUsersShareFourMachines(t *testing.T) {
	first := &user{compressor: "xz", suffix: ".xz", source: "pkg", files: 90}
	second := &user{compressor: "bzip2", suffix: ".bz2", source: "src", files: 120}
	alone(t, func(t *testing.T, r *rig) {
		users := []*user{first, second}
		for _, u := range users {
			steady.Needs(t, steady.Program(u.compressor))
			u.makeFiles(t, r)
		}
		var all []*nodes.Process
		add := func(name, workers, setup string) *nodes.Process {
			addr := fmt.Sprint("10.99.0.", 20+len(all))
			spaces.Add(t, name, addr)
			all = append(all, r.node(t, name, addr, workers, setup))
			return all[len(all)-1]
		}
		first.laptop = add("laptop1", "1", "mount -t tmpfs none "+second.dir)
		second.laptop = add("laptop2", "1", "mount -t tmpfs none "+first.dir)
		for i := range 4 {
			add(fmt.Sprint("shared", i+1), "2", bare)
		}
		nodes.Assemble(t, all, nil)

		waitFirst := first.start(t, r)
		for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * ms) {
			if log, _ := os.ReadFile(first.joblog()); bytes.Count(log, []byte("\n")) > first.files/5 {
				break
			} else if time.Now().After(deadline) {
				t.Fatalf("the first user's job does not advance:\n%s", log)
			}
		}
		second.start(t, r)()
		waitFirst()

		for _, u := range users {
			u.verify(t)
			hosts := make(map[string]int)
			for _, e := range u.tasks {
				hosts[e.Host]++
			}
			t.Logf("%s compressed %d files; tasks by node: %v", u.compressor, u.files, hosts)
		}
		t.Logf("cores held by the first user (#) and the second (o):\n%s", timeline(first, second))
		from := second.firstStart()
		to := slices.MinFunc([]time.Time{first.lastStart(), second.lastStart()}, time.Time.Compare)
		x, y := first.cores(from, to), second.cores(from, to)
		t.Logf("for the %.0f s in which both had tasks waiting, they held %.1f : %.1f cores", to.Sub(from).Seconds(), x, y)
		if part := y / (x + y); !to.After(from) || part < 0.4 || part > 0.6 {
			t.Errorf("the second user held %.0f %% of the cores, want 40 to 60 %%", 100*part)
		}
	})
}
