//go:build system

package proc

import (
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

func TestParseStat(t *testing.T) {
	for stat, want := range map[string]processStat{
		"12 (sleep) S 1 7 7 0 -1": {pid: 12, ppid: 1, pgid: 7, zombie: false},
		"12 (a) b (c) R 3 7 7 0":  {pid: 12, ppid: 3, pgid: 7, zombie: false},
		"12 (x) Z 1 9) D 1 7 7":   {pid: 12, ppid: 1, pgid: 7, zombie: false},
		"12 (sleep) Z 1 7 7 0 -1": {pid: 12, ppid: 1, pgid: 7, zombie: true},
		"12 (sleep) X 1 7 7 0 -1": {pid: 12, ppid: 1, pgid: 7, zombie: true},
		"12 (sleep) S 7 8 7 0 -1": {pid: 12, ppid: 7, pgid: 8, zombie: false},
		"12 (sleep) S 1 7 7 0 -1 4 5 6 7 8 9 1 2 3 20 0 1 0 777 4096 0": {pid: 12, ppid: 1, pgid: 7, startTicks: 777},
		"12 (sleep) S 1":                {},
		"12 (sleep) S 1 seven":          {},
		"x (sleep) S 1 7":               {},
		"12 (sleep)":                    {},
		"":                              {},
		"nonsense without any brackets": {},
	} {
		if got, ok := parseStat([]byte(stat)); got != want || ok != (want != processStat{}) {
			t.Errorf("parseStat(%q) = %+v, %v", stat, got, ok)
		}
	}
}

func TestZombiesDoNotLive(t *testing.T) {
	cmd := exec.Command("cat")
	cmd.SysProcAttr = newProcessGroupAttr()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	pid := cmd.Process.Pid
	if !groupIsAlive(pid) {
		t.Error("a process that waits for input does not live")
	}
	in.Close()
	if err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		t.Fatal(err)
	}
	if groupIsAlive(pid) {
		t.Error("a zombie lives")
	}
}
