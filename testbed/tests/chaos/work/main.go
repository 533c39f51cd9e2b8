//go:build linux

// Command work is a task for testbed/tests/chaos: it records in DIR/history when it began and ended, and whether another
// copy of it ran meanwhile, and prints a result that depends on its number. Every third task spends its time in a child process.
//
//	work DIR "TASK MILLISECONDS"
package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
)

func main() {
	if err := work(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "work:", err)
		os.Exit(1)
	}
}

func work(args []string) error {
	if len(args) != 2 {
		return fmt.Errorf("want DIR and an input, not %q", args)
	}
	dir := args[0]
	number, takes, _ := strings.Cut(args[1], " ")
	ms, err := strconv.Atoi(takes)
	if err != nil {
		return err
	}
	if number == nap {
		time.Sleep(time.Duration(ms) * time.Millisecond)
		return nil
	}
	task, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	ticks, err := os.OpenFile(filepath.Join(dir, "ticks."+number), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	go func() {
		if awaitOverlap(ticks) {
			_ = note(dir, task, "second") // the other notes report a history that cannot be written
		}
	}()
	err = note(dir, task, "began")
	if err == nil {
		err = spend(dir, task, ms)
	}
	if err != nil {
		return err
	}
	fmt.Println("result of", task, "is", nodes.Sum(task))
	return note(dir, task, "ended")
}

const (
	tickInterval = 5 * time.Millisecond
	// maxTickGap is far shorter than the time between the suspension of one copy and the start of the next.
	maxTickGap = 500 * time.Millisecond
)

// awaitOverlap appends a byte to ticks again and again. It returns true once another copy has done so between two of its own
// ticks that are close together. A lock would not do, because a suspended copy keeps its locks.
func awaitOverlap(ticks *os.File) bool {
	var lastEnd int64
	var lastTick time.Time
	for ; ; time.Sleep(tickInterval) {
		now := time.Now()
		if _, err := ticks.Write([]byte{0}); err != nil {
			return false
		}
		end, err := ticks.Seek(0, io.SeekCurrent)
		if err == nil && end > lastEnd+1 && time.Since(lastTick) < maxTickGap {
			return true
		}
		lastEnd, lastTick = end, now
	}
}

// nap is the task name of such a child.
const nap = "nap"

// spend waits for the task's time, in a child for every third task.
func spend(dir string, task, ms int) error {
	if task%3 != 0 {
		time.Sleep(time.Duration(ms) * time.Millisecond)
		return nil
	}
	return exec.Command(os.Args[0], dir, fmt.Sprint(nap, " ", ms)).Run()
}

// note appends a line, with the network namespace that stands for the machine. Lines of several processes do not mix, and all nodes share one clock.
func note(dir string, task int, what string) error {
	machine, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, "history"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = fmt.Fprintln(f, task, what, machine, time.Now().UnixNano())
	return err
}
