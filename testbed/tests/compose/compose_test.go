//go:build system

// Package compose tests "filch testbed" with a Docker engine. It is skipped where none answers.
package compose

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/filchsched/filch/cmd/filch/compose"
	"github.com/filchsched/filch/testbed/guide"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// variable names the environment variable that enables the test.
const variable = "FILCH_COMPOSE"

// prelude sends the commands of a script to the test's own testbed, so that a developer's is left alone.
const prelude = `set -e
filch() {
	verb=$2
	case $verb in
	up) shift 2; ./filch testbed up --project filchtest --subnet 10.81.0.0/16 "$@" ;;
	down) ./filch "$@" ;;
	*) shift 2; ./filch testbed "$verb" --project filchtest "$@" ;;
	esac
}
`

// A testbed is the directory of a test, with a filch binary.
type testbed struct {
	*testing.T
	dir string
}

// buildPrograms builds filch and the example offload in a new directory.
func buildPrograms(t *testing.T) testbed {
	engine, err := compose.Find(t.Context())
	if err == nil {
		_, err = compose.FindShell(engine.Arch)
	}
	if errors.As(err, new(*compose.MissingError)) {
		steady.Needs(t, steady.Facility("Docker and busybox", err))
	} else if err != nil {
		t.Fatal(err)
	}
	b := testbed{t, t.TempDir()}
	build := exec.Command("go", "build", "-o", b.dir+string(filepath.Separator), "../../../cmd/filch", "../../../examples/offload")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return b
}

// newTestbed is like buildPrograms. When the test ends, it checks that "down" leaves nothing behind.
func newTestbed(t *testing.T) testbed {
	b := buildPrograms(t)
	t.Cleanup(func() {
		if left := b.run(`filch testbed down; docker ps --all --quiet --filter name=filchtest; docker volume ls --quiet --filter name=filchtest`); left != "" {
			t.Errorf("containers or volumes are left: %s", left)
		}
	})
	return b
}

// run runs a shell script, which must succeed, and returns its output.
func (b testbed) run(script string) string {
	b.Helper()
	c := exec.Command("sh", "-c", prelude+strings.ReplaceAll(script, "filch-r", "filchtest-r"))
	var said bytes.Buffer
	c.Dir, c.Stderr = b.dir, &said
	out, err := c.Output()
	if err != nil {
		b.Fatalf("%s: %v\n%s%s", script, err, out, &said)
	}
	return string(out)
}

// expect runs a script whose output must match a pattern, and returns the pattern's last group.
func (b testbed) expect(script, pattern string) string {
	b.Helper()
	out := b.run(script)
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if match == nil {
		b.Fatalf("%s: the output does not match %s:\n%s", script, pattern, out)
	}
	return match[len(match)-1]
}

// TestATestbedWorks runs its parts one after the other, because their testbeds have the same name.
func TestATestbedWorks(t *testing.T) {
	steady.OnRequest(t, os.Getenv(variable) != "", "make clusters")
	t.Run("help example", runHelpExample)
	t.Run("features", tryFeatures)
}

// TestGuideWithDocker runs the commands of the README and the guide that use the testbed. They name the default testbed,
// so the test does not run while a developer has one.
func TestGuideWithDocker(t *testing.T) {
	guide.ForEach(t, guide.Docker, func(t *testing.T, s guide.Script) {
		b := buildPrograms(t)
		const list = "docker ps --all --quiet --filter name=^filch-; docker volume ls --quiet --filter name=^filch_"
		steady.Needs(t, steady.Feature("a Docker engine without a testbed", b.run(list) == ""))
		t.Cleanup(func() {
			b.run(`docker ps --all --quiet --filter name=^filch- | xargs -r docker rm --force
				docker volume ls --quiet --filter name=^filch_ | xargs -r docker volume rm
				docker network ls --quiet --filter name=^filch_ | xargs -r docker network rm
				docker rmi --force filch:testbed filchtest:base 2>&1 || true
				docker image prune --force --filter label=filchtest=base`)
		})
		s.RunLocally(t, filepath.Join(b.dir, "filch"))
	})
}

// runHelpExample runs the example of "filch help testbed".
func runHelpExample(t *testing.T) {
	b := newTestbed(t)
	example := b.expect("./filch help testbed", `(?s)Examples?:\n(.*?)\n\n`)
	b.expect(example, `(?s)(r\dn\d\n){8}.*rtt=80ms.*exactly one outcome`)
}

// tryFeatures checks that a testbed's page answers, that its links have their delay, that tasks survive faults, that it
// shrinks without leftovers, and that it runs another program as its nodes.
func tryFeatures(t *testing.T) {
	b := newTestbed(t)
	url := b.expect("filch testbed up --racks 3 --nodes 1 --slow 0", `page +(http://127.0.0.1:\d+/)`)
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if page, _ := io.ReadAll(response.Body); !bytes.Contains(page, []byte("<title>filch")) {
		t.Errorf("%s: %s", url, page)
	}
	least := b.expect("filch testbed link --zone-link rtt=200ms; docker run --rm --network filchtest_rack1 --entrypoint ping filchtest:testbed -c 3 10.81.3.11", `= ([\d.]+)/`)
	if ms, _ := strconv.ParseFloat(least, 64); ms < 200 {
		t.Errorf("a round trip between zones took %s ms, want at least 200", least)
	}
	b.expect("filch testbed link --zone-link rtt=10ms; filch testbed run --rounds 1 --setups topology --at 2s:cut:r3 --at 3s:kill:r2n1 --at 5s:heal:r2n1 --at 15s:heal:r3 "+
		"-- filch run -N0 sleep 1 ::: $(seq 30)", "Each of the 30 tasks had exactly one outcome")

	b.expect("filch testbed up --racks 2 --nodes 1 --slow 0 --node './offload -env -serve'", `\n2 alive; `)
	b.expect("docker volume ls --quiet --filter name=filchtest", "^filchtest_r1n1\nfilchtest_r2n1\nfilchtest_run\n$")
	b.expect("docker exec filch-r2n1 ps", "offload -env -serve")
}
