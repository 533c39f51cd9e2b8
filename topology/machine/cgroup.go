package machine

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// maxCgroupDepth limits how many ancestors of the process's cgroup are read. systemd and Kubernetes together nest about
// ten.
const maxCgroupDepth = 64

// A cgroupMembership is the cgroup of the process, per hierarchy, from the
// lines "number:controllers:path" of /proc/self/cgroup.
type cgroupMembership struct {
	unified string            // the process's cgroup in cgroup v2; "" if v2 is not in use
	byName  map[string]string // the process's cgroups in cgroup v1, by controller
	cpuset  string            // the path of the process's cpuset, from /proc/self/cpuset
}

func (t machineFS) readMembership() cgroupMembership {
	text, _ := t.readSmall("proc/self/cgroup")
	m := parseMembership(text)
	if line, ok := t.readSmall("proc/self/cpuset"); ok {
		m.cpuset, _, _ = strings.Cut(line, "\n")
	}
	return m
}

func parseMembership(text string) cgroupMembership {
	m := cgroupMembership{byName: map[string]string{}}
	for line := range strings.Lines(text) {
		parts := strings.SplitN(strings.TrimRight(line, "\n"), ":", 3)
		if len(parts) < 3 {
			continue
		}
		if parts[1] == "" {
			m.unified = parts[2]
			continue
		}
		for c := range strings.SplitSeq(parts[1], ",") {
			m.byName[c] = parts[2]
		}
	}
	return m
}

// path returns the process's cgroup for a controller in the hierarchy mounted at mount.
func (m cgroupMembership) path(mount cgroupMount, controller string) string {
	if mount.version == 2 {
		return m.unified
	}
	return m.byName[controller]
}

// cgroupAncestors lists the directories of a cgroup and its ancestors up to the root of the mount, innermost first.
//
// Inside a container, the cgroup's path may be relative to the host's hierarchy while the mount shows only the
// container's subtree. The hidden prefix is then removed, and a cgroup outside the subtree is treated as the root of
// the mount.
func cgroupAncestors(mount cgroupMount, cgroup string) []string {
	rel := path.Clean("/" + cgroup)
	if mount.root != "/" {
		rest, ok := strings.CutPrefix(rel, mount.root)
		if !ok || rest != "" && rest[0] != '/' {
			rest = "/"
		}
		rel = path.Clean("/" + rest)
	}
	var dirs []string
	for range maxCgroupDepth {
		dirs = append(dirs, path.Join(mount.point, rel))
		if rel == "/" {
			break
		}
		rel = path.Dir(rel)
	}
	return dirs
}

// cpusetMount finds the cgroup hierarchy that holds cpusets. Like hwloc, it tries the usual locations before the mount
// table.
func (t machineFS) cpusetMount(mounts []cgroupMount) (cgroupMount, bool) {
	for _, usual := range []struct {
		point, file string
		version     int
	}{
		{"sys/fs/cgroup", "cpuset.cpus.effective", 2},
		{"sys/fs/cgroup/cpuset", "cpuset.cpus", 1},
		{"dev/cpuset", "cpus", 0},
	} {
		if t.exists(usual.point, usual.file) {
			for _, m := range mounts { // prefer the entry in the mount table, which knows its root
				if m.point == usual.point && m.version == usual.version {
					return m, true
				}
			}
			return cgroupMount{point: usual.point, root: "/", version: usual.version}, true
		}
	}
	for _, m := range mounts {
		if m.version != 2 && m.has("cpuset") {
			return m, true
		}
		if m.version == 2 {
			controllers, _ := t.readSmall(m.point, "cgroup.controllers")
			if slices.Contains(strings.Fields(controllers), "cpuset") {
				return m, true
			}
		}
	}
	return cgroupMount{}, false
}

// cpusetGrant holds the CPUs and NUMA nodes that the process's cpuset grants. A nil set means no restriction.
type cpusetGrant struct {
	cpus, mems cpuSet
	sourceFile string // the file that cpus was read from
}

func (t machineFS) readCpuset(mounts []cgroupMount, m cgroupMembership) cpusetGrant {
	mount, ok := t.cpusetMount(mounts)
	if !ok {
		return cpusetGrant{}
	}
	cgroup := m.cpuset
	if cgroup == "" {
		cgroup = m.path(mount, "cpuset")
	}
	if cgroup == "" {
		return cpusetGrant{}
	}
	prefix, suffix := "cpuset.", ""
	switch mount.version {
	case 2:
		suffix = ".effective"
	case 0:
		prefix = ""
	}
	var a cpusetGrant
	dirs := cgroupAncestors(mount, cgroup)
	a.cpus, a.sourceFile = t.innermostList(dirs, prefix+"cpus"+suffix)
	a.mems, _ = t.innermostList(dirs, prefix+"mems"+suffix)
	return a
}

// innermostList reads a list of CPUs or NUMA nodes from the innermost of the cgroup directories that has the file, and
// also returns the file's path. A cgroup without the cpuset controller is bound by the next one above.
func (t machineFS) innermostList(dirs []string, file string) (cpuSet, string) {
	for _, dir := range dirs {
		if s, ok := t.readList(dir, file); ok && !s.empty() {
			return s, path.Join(dir, file)
		}
	}
	return nil, ""
}

// quota returns the smallest CPU bandwidth limit, in CPUs, among the process's cgroups and their ancestors, and the
// file that sets it. It returns 0 if there is no limit.
func (t machineFS) quota(mounts []cgroupMount, m cgroupMembership) (float64, string) {
	if len(mounts) == 0 {
		mounts = defaultCgroupMounts
	}
	least, from := 0.0, ""
	for _, mount := range mounts {
		if mount.version != 2 && !mount.has("cpu") {
			continue
		}
		for _, dir := range cgroupAncestors(mount, m.path(mount, "cpu")) {
			if q, file := t.groupQuota(dir, mount.version); q > 0 && (least == 0 || q < least) {
				least, from = q, file
			}
		}
	}
	return least, from
}

// defaultCgroupMounts are tried where no mount table can be read.
var defaultCgroupMounts = []cgroupMount{
	{point: "sys/fs/cgroup", root: "/", version: 2},
	{point: "sys/fs/cgroup/cpu", root: "/", version: 1, controllers: []string{"cpu"}},
	{point: "sys/fs/cgroup/cpu,cpuacct", root: "/", version: 1, controllers: []string{"cpu"}},
}

func (t machineFS) groupQuota(dir string, version int) (float64, string) {
	if version == 2 {
		text, ok := t.readSmall(dir, "cpu.max")
		if !ok {
			return 0, ""
		}
		q, err := parseCPUMax(text)
		if err != nil {
			return 0, ""
		}
		return q, path.Join(dir, "cpu.max")
	}
	quota, okQ := t.readSmall(dir, "cpu.cfs_quota_us")
	period, okP := t.readSmall(dir, "cpu.cfs_period_us")
	if !okQ || !okP {
		return 0, ""
	}
	q, err := parseCFSQuota(quota, period)
	if err != nil {
		return 0, ""
	}
	return q, path.Join(dir, "cpu.cfs_quota_us")
}

// maxBandwidthMicros limits a cgroup's CPU quota and its period, in microseconds. The kernel allows a period of one
// second, and a quota of that times the number of CPUs.
const maxBandwidthMicros = 1_000_000 * maxCPUs

// defaultPeriodMicros is the period of a cgroup's CPU quota, in microseconds, if its file cpu.max names none.
const defaultPeriodMicros = 100_000

// parseCPUMax converts the file cpu.max of cgroup v2 to a number of CPUs. The file holds "quota period" in
// microseconds, or "max period" for no limit, which yields 0.
func parseCPUMax(text string) (float64, error) {
	fields := strings.Fields(text)
	if len(fields) == 0 || len(fields) > 2 {
		return 0, fmt.Errorf("cpu.max contains %q, but should contain a quota and a period", clip(text))
	}
	period := int64(defaultPeriodMicros)
	if len(fields) == 2 {
		var err error
		if period, err = parseNumber(fields[1]); err != nil {
			return 0, fmt.Errorf("cpu.max %q has an invalid period: %w", clip(text), err)
		}
	}
	if fields[0] == "max" {
		return 0, nil
	}
	quota, err := parseNumber(fields[0])
	if err != nil {
		return 0, fmt.Errorf("cpu.max %q has an invalid quota: %w", clip(text), err)
	}
	return quotaInCPUs(quota, period)
}

// parseCFSQuota converts the quota and period of cgroup v1, both in microseconds, to CPUs. A negative quota means no
// limit, and yields 0.
func parseCFSQuota(quota, period string) (float64, error) {
	if strings.HasPrefix(strings.TrimSpace(quota), "-") {
		return 0, nil
	}
	q, err := parseNumber(quota)
	if err != nil {
		return 0, fmt.Errorf("cpu.cfs_quota_us: %w", err)
	}
	p, err := parseNumber(period)
	if err != nil {
		return 0, fmt.Errorf("cpu.cfs_period_us: %w", err)
	}
	return quotaInCPUs(q, p)
}

func quotaInCPUs(quota, period int64) (float64, error) {
	if quota <= 0 || quota > maxBandwidthMicros || period <= 0 || period > maxBandwidthMicros {
		return 0, fmt.Errorf("the CPU quota of %d microseconds in a period of %d is out of range", quota, period)
	}
	return float64(quota) / float64(period), nil
}

// maxMounts bounds the cgroup mounts that are read; a machine has about a
// dozen.
const maxMounts = 256

// A cgroupMount is one mounted cgroup hierarchy.
type cgroupMount struct {
	point   string // the mount point of the hierarchy, without the leading slash
	root    string // the cgroup that appears at the mount point
	version int    // the cgroup version, 1 or 2; 0 is the cpuset filesystem from before cgroups
	// controllers lists the controllers of a cgroup v1 hierarchy, such as "cpu".
	controllers []string
}

func (m cgroupMount) has(controller string) bool {
	for _, c := range m.controllers {
		if c == controller {
			return true
		}
	}
	return false
}

// cgroupMounts lists the mounted cgroup hierarchies. mountinfo is the better source, because it contains the cgroup
// that a container sees as its root.
func (t machineFS) cgroupMounts() []cgroupMount {
	if text, ok := t.readText(maxTextFile, "proc/self/mountinfo"); ok {
		if ms := parseMountInfo(text); len(ms) > 0 {
			return ms
		}
	}
	for _, name := range []string{"proc/self/mounts", "proc/mounts"} {
		if text, ok := t.readText(maxTextFile, name); ok {
			return parseMounts(text)
		}
	}
	return nil
}

// parseMountInfo reads /proc/PID/mountinfo (proc_pid_mountinfo(5)):
// "36 35 98:0 /root /point opts - type source superopts", with any number of
// optional fields before the dash.
func parseMountInfo(text string) []cgroupMount {
	var out []cgroupMount
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		dash := -1
		for i, f := range fields {
			if f == "-" && i >= 6 {
				dash = i
				break
			}
		}
		if dash < 0 || len(fields) < dash+4 || len(out) == maxMounts {
			continue
		}
		if m, ok := newMount(fields[4], fields[dash+1], fields[dash+3]); ok {
			m.root = path.Clean("/" + unescapeMount(fields[3]))
			out = append(out, m)
		}
	}
	return out
}

// parseMounts reads /proc/mounts (fstab(5)): "source point type opts 0 0".
func parseMounts(text string) []cgroupMount {
	var out []cgroupMount
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 4 || len(out) == maxMounts {
			continue
		}
		if m, ok := newMount(fields[1], fields[2], fields[3]); ok {
			out = append(out, m)
		}
	}
	return out
}

func newMount(point, fstype, options string) (cgroupMount, bool) {
	m := cgroupMount{point: toFSPath(unescapeMount(point)), root: "/"}
	switch fstype {
	case "cgroup2":
		m.version = 2
	case "cgroup":
		m.version = 1
		m.controllers = strings.Split(options, ",")
		if m.has("cpuset") && m.has("noprefix") {
			m.version = 0
		}
	case "cpuset":
		m.controllers = []string{"cpuset"}
	default:
		return m, false
	}
	return m, true
}

// unescapeMount undoes the octal escapes (\040 for a space) of mount tables.
func unescapeMount(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// toFSPath converts an absolute path to an fs.FS path that cannot escape from the root.
func toFSPath(p string) string {
	p = strings.TrimPrefix(path.Clean("/"+p), "/")
	if p == "" {
		return "."
	}
	return p
}
