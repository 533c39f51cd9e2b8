package proc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// In cgroup v2, a cgroup can either contain processes or enable controllers for its children. The kernel refuses to
// enable the memory controller in a cgroup with processes. It does allow the cpu controller, but then admits no process
// to any child ("domain invalid"). filch therefore moves itself into the child selfLeafName before it enables a
// controller:
//
//	G                 where filch was started, for instance filch.service
//	G/filch-self      filch
//	G/filch-run-…     the supervisor and the commands (runnercgroup_linux.go)
//
// It does so only if it is alone in G and G is delegated to it. Otherwise it leaves G unchanged and enforces limits
// without cgroups. Closing the last Runner moves filch back, and if filch dies its supervisor cleans up, so that G
// accepts processes again.

// selfLeafName is the name of the child cgroup that filch moves itself into, so that its original cgroup can enable
// controllers.
const selfLeafName = "filch-self"

// cgroupClaims is held while this process moves between cgroups or enables a controller.
var cgroupClaims struct {
	sync.Mutex
	users map[string]int // for each cgroup directory, how many Runners need its controllers
}

// claimCgroup registers a Runner that needs the controllers of dir, until it calls unclaimCgroup.
func claimCgroup(dir string) {
	cgroupClaims.Lock()
	defer cgroupClaims.Unlock()
	if cgroupClaims.users == nil {
		cgroupClaims.users = make(map[string]int)
	}
	cgroupClaims.users[dir]++
}

// unclaimCgroup undoes claimCgroup. The last call moves this process back into dir.
func unclaimCgroup(dir string) {
	cgroupClaims.Lock()
	defer cgroupClaims.Unlock()
	if cgroupClaims.users[dir]--; cgroupClaims.users[dir] == 0 {
		delete(cgroupClaims.users, dir)
		moveBackFromLeaf(dir)
	}
}

// parentForNewCgroups returns the cgroup under which a process in dir creates its cgroups.
func parentForNewCgroups(dir string) string {
	if filepath.Base(dir) == selfLeafName {
		return filepath.Dir(dir)
	}
	return dir
}

// enable enables the controller for the children of c's cgroup.
func (c cgroupController) enable() error {
	cgroupClaims.Lock()
	defer cgroupClaims.Unlock()
	if c.isListedIn("cgroup.subtree_control") {
		return nil
	}
	if !c.isListedIn("cgroup.controllers") {
		return fmt.Errorf("%s has no %s controller: the parent cgroup does not enable it", c.dir, c.name)
	}
	if err := moveToLeaf(c.dir); err != nil {
		return err
	}
	return cgroup{dir: c.dir}.write("cgroup.subtree_control", "+"+c.name)
}

// isListedIn reports whether a file of c's cgroup names the controller.
func (c cgroupController) isListedIn(file string) bool {
	text, _ := os.ReadFile(filepath.Join(c.dir, file))
	return slices.Contains(strings.Fields(string(text)), c.name)
}

// moveToLeaf moves this process from the cgroup dir into a child cgroup, so that dir has no process. The caller holds
// cgroupClaims.
func moveToLeaf(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "cgroup.type")); errors.Is(err, os.ErrNotExist) {
		return nil // the root cgroup may have both processes and controllers
	}
	group := runnerCgroup{dir: dir}
	switch procs := group.directPIDs(); {
	case len(procs) == 0:
		return nil
	case !slices.Equal(procs, []int{os.Getpid()}):
		return fmt.Errorf("%s contains other processes, so cgroup v2 cannot set limits under it: start filch in its own cgroup (systemd-run --scope -p Delegate=yes filch …)", dir)
	case !isDelegated(dir):
		return fmt.Errorf("the cgroup %s is managed by systemd: add Delegate=yes to the unit, so that filch can set limits", dir)
	}
	leaf := cgroup{dir: filepath.Join(dir, selfLeafName)}
	if err := os.Mkdir(leaf.dir, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := leaf.write("cgroup.procs", "0"); err != nil {
		leaf.remove()
		return err
	}
	if len(group.directPIDs()) > 0 {
		moveBackFromLeaf(dir)
		return fmt.Errorf("cannot set resource limits under the cgroup %s, because another process was added to it; filch needs a cgroup of its own", dir)
	}
	return nil
}

// moveBackFromLeaf undoes moveToLeaf, provided that this process is alone in the cgroup selfLeafName and no child
// cgroup needs the controllers.
func moveBackFromLeaf(dir string) {
	leaf := runnerCgroup{dir: filepath.Join(dir, selfLeafName)}
	if !slices.Equal(leaf.directPIDs(), []int{os.Getpid()}) {
		return
	}
	group := cgroup{dir: dir}
	enabled, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
	for _, name := range strings.Fields(string(enabled)) {
		if group.write("cgroup.subtree_control", "-"+name) != nil {
			return
		}
	}
	if group.write("cgroup.procs", "0") == nil {
		cgroup{dir: leaf.dir}.remove()
	}
}

// isDelegated reports whether filch may create cgroups in dir. systemd manages the cgroups of its units itself, unless
// it has marked them as delegated or given them to the unit's user.
func isDelegated(dir string) bool {
	if !slices.Contains([]string{".service", ".scope", ".slice"}, filepath.Ext(dir)) {
		return true
	}
	mark := make([]byte, 1)
	for _, name := range []string{"user.delegate", "trusted.delegate"} { // user.delegate since systemd 251
		if n, err := unix.Getxattr(dir, name, mark); err == nil && n == 1 && mark[0] == '1' {
			return true
		}
	}
	var st unix.Stat_t
	return unix.Stat(dir, &st) == nil && st.Uid != 0 && int(st.Uid) == os.Geteuid() && !strings.Contains(dir, "/user@")
}
