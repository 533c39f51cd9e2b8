//go:build system

package soak

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// digestBytes is the length of the input's end that each task copies to its result file.
const digestBytes = 64

// command returns the shell command of the task with the given index. It may safely run twice.
func (j *job) command(index string) string {
	var steps []string
	if j.taskTime > 0 {
		steps = append(steps, fmt.Sprint("sleep ", j.taskTime.Seconds()))
	}
	if j.kind.files != noFiles {
		steps = append(steps, fmt.Sprintf("(wc -l <%[1]s.in && tail -c %[2]d %[1]s.in) >%[1]s.%[3]s.out", j.name, digestBytes, index))
	}
	steps = append(steps, fmt.Sprintf("echo %s-%s", j.name, index), fmt.Sprintf("test %s != %d", index, j.failing))
	return strings.Join(steps, " && ")
}

func (j *job) commandWithRows() []string {
	args := []string{j.command("{}"), ":::"}
	for index := range j.tasks {
		args = append(args, strconv.Itoa(index))
	}
	return args
}

// path returns the path of the job's file with the given extension.
func (j *job) path(extension string) string { return filepath.Join(j.client.dir, j.name+"."+extension) }

// writeInput creates the job's directory, and an input that no cache has seen before.
func (j *job) writeInput() error {
	err := os.MkdirAll(j.client.dir, 0o755)
	if err != nil || j.kind.files == noFiles {
		return err
	}
	input := make([]byte, j.inputBytes)
	rand.NewChaCha8(sha256.Sum256([]byte(j.name))).Read(input)
	j.digest = fmt.Sprintf("%d\n%s", bytes.Count(input, []byte("\n")), input[len(input)-digestBytes:])
	return os.WriteFile(j.path("in"), input, 0o644)
}

func (j *job) removeFiles() {
	paths, _ := filepath.Glob(j.path("*"))
	for _, path := range paths {
		os.Remove(path)
	}
}

func (j *job) expectedOutput() string {
	var output strings.Builder
	for index := range j.tasks {
		fmt.Fprintf(&output, "%s-%d\n", j.name, index)
	}
	return output.String()
}

// checkResults checks the exit code, output and files of a job that has run to its end.
func (j *job) checkResults(result result) error {
	exit := 0
	if j.failing >= 0 {
		exit = 1
	}
	if result.exit != exit || result.stdout != j.expectedOutput() {
		return fmt.Errorf("want exit code %d and output %q, but %v", exit, j.expectedOutput(), result)
	}
	if j.kind.files == noFiles || j.kind.verb == verbPython {
		return nil
	}
	for index := range j.tasks {
		contents, err := os.ReadFile(j.path(fmt.Sprint(index, ".out")))
		if string(contents) != j.digest {
			return fmt.Errorf("the file of task %d has %q (%v) instead of %q; %v", index, contents, err, j.digest, result)
		}
	}
	return nil
}

// checkPartialOutput checks that an interrupted job has printed only its own lines, in order and at most once.
func (j *job) checkPartialOutput(result result) error {
	remaining := j.expectedOutput()
	for line := range strings.Lines(result.stdout) {
		_, rest, found := strings.Cut(remaining, line)
		if !found {
			return fmt.Errorf("unexpected line %q: %v", line, result)
		}
		remaining = rest
	}
	return nil
}
