package hosts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/durable"
)

// An addedHost is a machine that this user has added: a line "TARGET ID" of the file machines in the user's configuration directory. "filch
// upgrade" without machines goes through them, and "filch remove --expel" finds the node there of a machine that does not answer any more.
type addedHost struct {
	target string // for ssh
	nodeID string // of its node
}

// addedHostsMu guards the file within this process. Two processes at the same time may lose one of two changes.
var addedHostsMu sync.Mutex

func addedHostsFile() (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, "filch", "machines"), nil
}

// listAddedHosts returns the machines in the order in which they were added.
func listAddedHosts() (all []addedHost, err error) {
	path, err := addedHostsFile()
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		if target, id, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			all = append(all, addedHost{target, id})
		}
	}
	return all, nil
}

// findAddedHost returns the entry of a machine. A name without a user, as "filch add" prints it, stands for the one entry with that host.
// A machine without an entry has no id.
func findAddedHost(all []addedHost, target string) addedHost {
	if i := slices.IndexFunc(all, func(h addedHost) bool { return h.target == target }); i >= 0 {
		return all[i]
	}
	named := slices.DeleteFunc(slices.Clone(all), func(h addedHost) bool { return hostName(h.target) != target })
	if len(named) == 1 {
		return named[0]
	}
	return addedHost{target: target}
}

// rememberHost gives a machine its entry. That replaces an entry with another name for the same node.
func rememberHost(target, id string) error { return updateAddedHosts(addedHost{target, id}, true) }

// forgetHost deletes the entry with that target or that node.
func forgetHost(target, id string) error { return updateAddedHosts(addedHost{target, id}, false) }

func updateAddedHosts(host addedHost, keep bool) error {
	addedHostsMu.Lock()
	defer addedHostsMu.Unlock()
	before, err := listAddedHosts()
	if err != nil || keep && slices.Contains(before, host) {
		return err
	}
	all := slices.DeleteFunc(slices.Clone(before), func(h addedHost) bool { return h.target == host.target || h.nodeID == host.nodeID })
	if keep {
		all = append(all, host)
	}
	if slices.Equal(all, before) {
		return nil
	}
	var text strings.Builder
	for _, h := range all {
		fmt.Fprintf(&text, "%s %s\n", h.target, h.nodeID)
	}
	path, err := addedHostsFile()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.Replace(path, strings.NewReader(text.String()))
}
