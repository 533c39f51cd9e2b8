//go:build amd64 || arm64

package files

import (
	"cmp"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// This file notices that a command opens a file again through one of its descriptors, as in (echo b >/dev/stdout) >>log.
// Such an open truncates the file without looking up its name. All paths to a descriptor lead through /proc, however, so
// the kernel may not cache that one name, and each use of it arrives as a lookup.

// procPath is the mount point of the node's own /proc in the view of a whole machine.
const procPath = "/proc"

// descriptorPattern matches the paths of descriptors. Its groups are a process, if one is named, and the descriptor.
var descriptorPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:/dev|/proc/self|/proc/thread-self|/proc/(\d+))/fd/(\d+)$`)
})

// standardStreams maps the names of the standard streams to the paths of their descriptors.
var standardStreams = map[string]string{"/dev/stdin": "/dev/fd/0", "/dev/stdout": "/dev/fd/1", "/dev/stderr": "/dev/fd/2"}

// reportReopen notifies the Watcher of the files that a thread may be about to rewrite or read through /proc.
func (s *Server) reportReopen(c caller) {
	w := s.watcher.Load()
	if w == nil {
		return
	}
	call := c.currentPathSyscall()
	var report func(thread uint32, path string)
	switch hollow := watcherOfHollowCopies(*w); {
	case call.mayRewrite() && !call.removes:
		report = (*w).Looks
	case hollow != nil && call.looks && !call.testsExistence:
		report = hollow.MayRead
	default:
		return
	}
	for _, link := range descriptorLinks(int(c.threadID), c.readPath(call.pathAddr)) {
		if target, err := os.Readlink(link); err == nil && path.IsAbs(target) {
			report(c.threadID, target)
		}
	}
}

// descriptorLinks returns the links in this process's /proc for the descriptors to which a thread's path may lead. If the
// path does not show that, as when it is a symbolic link to /dev/stdout, these are all descriptors of the thread.
func descriptorLinks(thread int, opened string) (links []string) {
	process := strconv.Itoa(thread)
	opened = path.Clean(opened)
	if link, ok := standardStreams[opened]; ok {
		opened = link
	}
	if match := descriptorPattern().FindStringSubmatch(opened); match != nil {
		return []string{path.Join(procPath, cmp.Or(match[1], process), "fd", match[2])}
	}
	if strings.HasPrefix(opened, procPath+"/") && !strings.Contains(opened, "/fd/") {
		return nil // a setting of the kernel, such as the name of a thread
	}
	dir := path.Join(procPath, process, "fd")
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		links = append(links, path.Join(dir, e.Name()))
	}
	return links
}
