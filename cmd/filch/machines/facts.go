package machines

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Facts are what a machine says about itself, by the word that begins the line.
type Facts map[string]string

// Add takes in one line of an answer.
func (f Facts) Add(line string) {
	word, value, _ := strings.Cut(line, " ")
	f[word] = strings.TrimSpace(value)
}

// A Node is the node of a machine as it lists itself: a part of control.Member.
type Node struct {
	Name  string   `json:"name"`
	ID    string   `json:"id"`
	Self  bool     `json:"self"`
	Cores int      `json:"cores"`
	Arch  string   `json:"arch"`
	Kinds []string `json:"kinds"`
	Addrs []string `json:"addrs"`
}

// Node returns the node that runs on the machine; ok is false if none answers.
func (f Facts) Node() (n Node, ok bool) {
	var members []Node
	if json.Unmarshal([]byte(f["node"]), &members) != nil {
		return n, false
	}
	i := slices.IndexFunc(members, func(m Node) bool { return m.Self })
	if i < 0 {
		return n, false
	}
	return members[i], true
}

// Name returns the name for the machine's node: that of the machine, with a number where it is taken, as pi-2.
func (f Facts) Name(taken []string) string {
	host := strings.Map(func(r rune) rune {
		if r < ' ' || strings.ContainsRune(`"\`, r) {
			return '-'
		}
		return r
	}, f["host"])
	return FreeName(host, taken)
}

// FreeName returns a name with the least number behind it that makes it another one than those taken: pi, pi-2, pi-3.
func FreeName(name string, taken []string) string {
	free := name
	for n := 2; slices.Contains(taken, free); n++ {
		free = fmt.Sprintf("%s-%d", name, n)
	}
	return free
}

// Release returns the release that is installed; ok is false if there is none that runs.
func (f Facts) Release() (r Release, ok bool) {
	err := json.Unmarshal([]byte(f["release"]), &r)
	return r, err == nil
}

// Sum returns the SHA-256 of the installed binary, in hexadecimal digits; "" if it is unknown.
func (f Facts) Sum() string {
	sum, _, _ := strings.Cut(f["sum"], " ")
	return sum
}

// dfSizesPattern matches the sizes of a line of df -Pk: all, used and free KiB, and the percentage.
var dfSizesPattern = regexp.MustCompile(` \d+ +\d+ +(\d+) +\d+% `)

// freeBytes returns how many bytes the disk has for the binary; -1 if that is unknown.
func (f Facts) freeBytes() int64 {
	found := dfSizesPattern.FindStringSubmatch(f["room"])
	if found == nil {
		return -1
	}
	kib, err := strconv.ParseInt(found[1], 10, 64)
	if err != nil {
		return -1
	}
	return kib << 10
}

// An Arch is a processor as Go names it.
type Arch struct {
	GOARCH string
	GOARM  string // of arm: the least version that the binary needs
}

// archByUname are the processors that filch is built for, by what uname -m says.
var archByUname = map[string]Arch{
	"x86_64": {GOARCH: "amd64"}, "amd64": {GOARCH: "amd64"},
	"aarch64": {GOARCH: "arm64"}, "arm64": {GOARCH: "arm64"},
	"armv7l": {"arm", "7"}, "armv8l": {"arm", "7"}, "armv6l": {"arm", "6"},
	"i686": {GOARCH: "386"}, "i586": {GOARCH: "386"},
	"riscv64": {GOARCH: "riscv64"}, "ppc64le": {GOARCH: "ppc64le"}, "s390x": {GOARCH: "s390x"}, "loongarch64": {GOARCH: "loong64"},
}

// File returns the name of the static binary that "make dist" makes for the processor.
func (a Arch) File() string {
	if a.GOARM != "" {
		return "filch-linux-armv" + a.GOARM
	}
	return "filch-linux-" + a.GOARCH
}

// Build returns the command that builds that binary in a clone, as FILE.
func (a Arch) Build(file string) string {
	arm := ""
	if a.GOARM != "" {
		arm = " GOARM=" + a.GOARM
	}
	return fmt.Sprintf("CGO_ENABLED=0 GOOS=linux GOARCH=%s%s go build -o %s ./cmd/filch", a.GOARCH, arm, file)
}

// Arch returns the machine's processor, or why there is no filch for it.
func (f Facts) Arch() (Arch, error) {
	a, ok := archByUname[f["machine"]]
	if !ok {
		return a, fmt.Errorf("filch is not available for the processor architecture %s", f["machine"])
	}
	return a, nil
}
