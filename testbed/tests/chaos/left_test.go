//go:build system && linux

package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/steady"
)

// TestChaosLeft: a job that is left with another node together with its files brings whole results home, whichever of the two nodes is killed, frozen or cut off meanwhile.
// Every other one has a copy at the third node, which gets blows as well, and takes the job in the end.
// In half of the rounds, the home node's snapshots are damaged as well (damage_test.go).
func TestChaosLeft(t *testing.T) {
	chaosWith(t, steady.OnSmallSystem, (*rig).leave, "../../../cmd/filch", "./work")
}

// leave is a round with such a job.
func (r *rig) leave(t *testing.T, seed uint64) {
	const inputs, blows = 30, 4
	rng := rand.New(rand.NewPCG(seed, 2))
	r.ends = func(int) {}
	nodes.Assemble(t, r.members, nil)
	from := rng.IntN(members)
	to := (from + 1 + rng.IntN(members-1)) % members
	dir := filepath.Join(t.TempDir(), "project")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	copies, third := int(seed%2), members*(members-1)/2-from-to
	args := []string{r.filch, "submit", "--carry", "--home", r.members[to].Name, "--copies", fmt.Sprint(copies), "sleep 0.3; cat {} {} >{}.2; echo {} >>log", ":::"}
	for i := range inputs {
		name := fmt.Sprint("in", i)
		if err := os.WriteFile(filepath.Join(dir, name), bytes.Repeat([]byte{byte(i)}, 100_000+i), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, name)
	}
	c := r.members[from].In(args...)
	c.Dir, c.Env = dir, append(os.Environ(), "HOME="+filepath.Dir(dir), "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "FILCH_SOCKET="+r.members[from].Socket())
	var said bytes.Buffer
	c.Stderr = &said
	job, err := c.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, &said)
	}
	damages := seed%4 < 2
	for range blows {
		f := fault{kind: []kind{killed, killed, frozen, unplugged}[rng.IntN(4)], a: []int{from, to, third}[rng.IntN(2+copies)]}
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond) // the moment is what is tested
		end := r.begin(t, f)
		time.Sleep(time.Duration(500+rng.IntN(3000)) * time.Millisecond)
		if damages {
			r.damageSnapshots(t, r.members[to], dir, rand.New(rand.NewPCG(seed, rng.Uint64())))
		}
		end()
		t.Log(f.kind, r.members[f.a].Name)
	}
	if copies > 0 {
		r.takeLeft(t, to, third, string(bytes.TrimSpace(job)))
	}
	missing := r.awaitResults(t, from, string(bytes.TrimSpace(job)))
	if len(missing) > 0 && (!damages || copies > 0) {
		t.Errorf("results are lost, although they were intact on some node: %v", missing)
	}
	r.count("results that were reported as lost", len(missing))
	for i := range inputs {
		name := filepath.Join(dir, fmt.Sprint("in", i))
		in, _ := os.ReadFile(name)
		if out, err := os.ReadFile(name + ".2"); missing[i] && errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil || !bytes.Equal(out, append(in, in...)) {
			t.Errorf("%s.2 is not whole: %d bytes, %v", name, len(out), err)
		}
	}
	seen := make(map[string]int)
	for _, line := range lines(filepath.Join(dir, "log")) {
		seen[line]++
	}
	if len(seen) != inputs-len(missing) {
		t.Errorf("the log has %d of %d inputs", len(seen), inputs)
	}
	if all, err := filepath.Glob(filepath.Join(dir, "*.filch-*")); err != nil || len(all) > 0 {
		t.Errorf("conflicts: %v, %v", all, err)
	}
	for late := time.Now().Add(perRound / 4); ; time.Sleep(100 * time.Millisecond) {
		var kept []string
		for _, m := range r.members {
			snapshots, _ := filepath.Glob(filepath.Join(m.Dir(), "snapshots/*"))
			parts, _ := filepath.Glob(filepath.Join(m.Dir(), "parts/*/*"))
			checksums, _ := filepath.Glob(filepath.Join(m.Dir(), "checksums/*"))
			kept = slices.Concat(kept, snapshots, parts, checksums)
		}
		if len(kept) == 0 {
			break
		} else if time.Now().After(late) {
			t.Fatalf("files are left: %v", kept)
		}
	}
	r.waitIdle(t)
	r.count("rounds with a job that was left with its files", 1)
}

// awaitResults waits until a member has fetched all results of a job, and returns the tasks with results that were
// reported as lost.
func (r *rig) awaitResults(t *testing.T, member int, job string) (missing map[int]bool) {
	for late := time.Now().Add(perRound / 2); ; time.Sleep(100 * time.Millisecond) {
		f, err := r.members[member].Client().Fetch(t.Context(), job)
		if err == nil && f.Over && !f.Rerun.InProgress() {
			missing = make(map[int]bool)
			for _, id := range f.Missing {
				index, _ := strconv.Atoi(path.Base(id))
				missing[index] = true
			}
			return missing
		}
		if time.Now().After(late) {
			t.Fatalf("%+v, %v", f, err)
		}
	}
}

// takeLeft kills the home of a job, and has the node with its copy take it, unless all results are where they belong. The home is back afterwards.
func (r *rig) takeLeft(t *testing.T, home, taker int, job string) {
	defer r.begin(t, fault{kind: killed, a: home})()
	for late := time.Now().Add(perRound / 4); ; time.Sleep(time.Second) {
		_, err := r.members[taker].Client().Take(t.Context(), job, true)
		if err == nil {
			r.count("jobs that were taken with their files", 1)
			return
		}
		if parts, _ := filepath.Glob(filepath.Join(r.members[taker].Dir(), "parts/*/*/for-*")); len(parts) == 0 { // its home has said that it is over
			return
		}
		if time.Now().After(late) {
			t.Fatalf("take: %v", err)
		}
	}
}
