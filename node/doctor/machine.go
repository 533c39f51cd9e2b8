package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/topology"
)

// clockFacts describe the machine's clock.
type clockFacts struct {
	now          time.Time
	synchronized bool
	known        bool // whether synchronized is known
}

// noSooner is the date of this source text: a clock before it is wrong. Certificates have a
// day of slack, so a machine that boots in 1970 is refused everywhere.
var noSooner = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func checkClock() Finding { return judgeClock(readClock(time.Now())) }

func judgeClock(c clockFacts) Finding {
	at := c.now.UTC().Format(time.RFC3339)
	switch {
	case c.now.Before(noSooner):
		return Finding{"clock", Wrong, "it shows " + at + ": no other node accepts certificates from then", "set the clock, and have it synchronised (timedatectl set-ntp true)"}
	case c.known && !c.synchronized:
		return Finding{"clock", Warning, "it shows " + at + " and is not synchronised; a day of error is tolerated", "timedatectl set-ntp true"}
	case !c.known:
		return Finding{"clock", OK, "it shows " + at + "; whether it is synchronised cannot be told here", ""}
	}
	return Finding{"clock", OK, "it shows " + at + ", synchronised", ""}
}

func checkQuota() Finding {
	t, err := topology.Read()
	if err != nil && t == nil {
		return Finding{"quota", Skipped, err.Error(), ""}
	}
	return judgeQuota(len(t.CPUs), t.Limits.Total, t.Quota, t.QuotaFrom)
}

// judgeQuota checks how much of the machine the node may use.
func judgeQuota(usable, total int, quota float64, from string) Finding {
	switch {
	case quota > 0 && quota < 1:
		return Finding{"quota", Warning, fmt.Sprintf("a cgroup allows %.2f CPUs (%s): the node is stopped for most of every tenth of a second, and other members may declare it failed", quota, from), "allow at least one CPU"}
	case quota > 0 && quota < float64(usable):
		return Finding{"quota", OK, fmt.Sprintf("a cgroup allows %.2f of %d CPUs (%s)", quota, usable, from), ""}
	}
	return Finding{"quota", OK, fmt.Sprintf("none; %d of %d CPUs are usable", usable, total), ""}
}

// judgeMemory checks whether the machine, or a cgroup around this process, runs out of memory.
func judgeMemory(short bool) Finding {
	if short {
		return Finding{"memory", Warning, "less than a thirty-second is left, here or in a cgroup around this process: a node takes no work of others, and ends commands that allow it (--yield requeue)",
			"end something, or say what commands need with --mem, so that fewer run at a time"}
	}
	return Finding{"memory", OK, "enough is left", ""}
}

// minFiles is the least limit of open files for a node: a connection takes one, and a
// command some more.
const minFiles = 1024

func judgeFiles(limit uint64) Finding {
	if limit < minFiles {
		return Finding{"open files", Wrong, fmt.Sprintf("at most %d per process", limit), "ulimit -n 65536, or LimitNOFILE= in the service's unit"}
	}
	return Finding{"open files", OK, fmt.Sprintf("at most %d per process", limit), ""}
}

// wantBuffer is the buffer that QUIC requests from the kernel, in bytes. With less it loses packets in
// bursts.
const wantBuffer = 7 << 20

func checkBuffers() Finding {
	return judgeBuffers(line("/proc/sys/net/core/rmem_max"), line("/proc/sys/net/core/wmem_max"))
}

func judgeBuffers(rmem, wmem string) Finding {
	r, err := strconv.ParseInt(rmem, 10, 64)
	w, err2 := strconv.ParseInt(wmem, 10, 64)
	switch {
	case err != nil || err2 != nil:
		return Finding{"udp buffers", Skipped, "their limits cannot be read here", ""}
	case min(r, w) < wantBuffer:
		return Finding{"udp buffers", Warning, fmt.Sprintf("at most %d KiB to receive and %d KiB to send; large transfers over QUIC are slower than they could be", r>>10, w>>10), fmt.Sprintf("sysctl -w net.core.rmem_max=%d net.core.wmem_max=%[1]d", wantBuffer+(1<<19))}
	}
	return Finding{"udp buffers", OK, fmt.Sprintf("at most %d KiB", min(r, w)>>10), ""}
}

// checkDataDir checks which users may read the node's files.
func checkDataDir(dir string) []Finding {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return []Finding{{"data directory", OK, dir + " is not there yet; the first start makes it", ""}}
	case err != nil:
		return []Finding{{"data directory", Wrong, err.Error(), "start filch as the user whose directory it is, or name another with --data-dir"}}
	case !info.IsDir():
		return []Finding{{"data directory", Wrong, dir + " is no directory", "name another with --data-dir"}}
	}
	all := []Finding{judgeDirMode(dir, info.Mode())}
	if broken, _ := fs.Glob(os.DirFS(dir), "journal/*.damaged"); len(broken) > 0 {
		for i, name := range broken {
			broken[i] = filepath.Join(dir, name)
		}
		all = append(all, judgeJournal(broken))
	}
	for _, name := range []string{"identity", "secret", "incarnation", "control-token"} {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err != nil:
			all = append(all, Finding{name, Wrong, err.Error(), "start filch as the user whose directory it is"})
		default:
			if f := judgeMode(name, path, info.Mode()); f.Status != OK {
				all = append(all, f)
			}
		}
	}
	return all
}

// judgeJournal reports damaged files of the journal of jobs, which are kept for people.
func judgeJournal(broken []string) Finding {
	found := "a part of it was damaged, and jobs may have lost something; the file is kept as " + broken[len(broken)-1]
	if n := len(broken); n > 1 {
		found = fmt.Sprintf("%d of its files were damaged, and jobs may have lost something; the newest is kept as %s", n, broken[n-1])
	}
	return Finding{"journal", Warning, found, `"filch jobs" names jobs that are paused for it; check the disk, then delete what is kept`}
}

// judgeDirMode wants a directory in which no other user can replace a file. Others may
// list it.
func judgeDirMode(dir string, mode fs.FileMode) Finding {
	if mode.Perm()&0o022 != 0 && runtime.GOOS != "windows" {
		return Finding{"data directory", Wrong, fmt.Sprintf("%s has mode %04o: others can replace the cluster's secret, and no node starts with it", dir, mode.Perm()), "chmod go-w " + dir}
	}
	return Finding{"data directory", OK, fmt.Sprintf("%s, only its owner changes it", dir), ""}
}

// judgeMode requires that a node's private files are closed to other users.
func judgeMode(check, path string, mode fs.FileMode) Finding {
	if mode.Perm()&0o077 != 0 && runtime.GOOS != "windows" {
		return Finding{check, Wrong, fmt.Sprintf("%s has mode %04o: other users can read the cluster's secret", path, mode.Perm()), "chmod go-rwx " + path}
	}
	return Finding{check, OK, fmt.Sprintf("%s, closed to others", path), ""}
}

// checkSocket checks the place where the control socket is, or would be.
func checkSocket(path string) Finding {
	if len(path) > control.MaxSocketPath {
		return Finding{"socket", Wrong, fmt.Sprintf("%s has %d bytes; this system allows %d for a Unix socket", path, len(path), control.MaxSocketPath), "choose a shorter path with --socket"}
	}
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Finding{"socket", OK, path + " is free", ""}
	case err != nil:
		return Finding{"socket", Wrong, err.Error(), "ask as the user whose node it is, or name another socket with --socket"}
	case info.Mode().Type() != fs.ModeSocket:
		return Finding{"socket", Wrong, path + " is no socket", "remove it, or choose another path with --socket"}
	}
	return judgeMode("socket", path, info.Mode())
}

// minFree is the least free space on disk for a node: it stores little,
// but on a full disk it cannot count its next start.
const minFree = 64 << 20 // bytes

// judgeDisk checks the free space of the data directory's disk.
func judgeDisk(dir string, free uint64) Finding {
	if free < minFree {
		return Finding{"disk", Wrong, fmt.Sprintf("%d MiB are free at %s: a node does not start if it cannot write its count of starts", free>>20, dir), "make room"}
	}
	return Finding{"disk", OK, fmt.Sprintf("%d MiB are free at %s", free>>20, dir), ""}
}

// existing returns the nearest existing directory at or above path.
func existing(path string) string {
	for {
		if _, err := os.Stat(path); err == nil {
			return path
		}
		up := filepath.Dir(path)
		if up == path {
			return path
		}
		path = up
	}
}

// line returns the first line of a small file; "" if it cannot be read.
func line(path string) string {
	text, _ := os.ReadFile(path)
	first, _, _ := strings.Cut(string(text), "\n")
	return strings.TrimSpace(first)
}
