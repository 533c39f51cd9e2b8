//go:build system

package compose

import (
	"debug/elf"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestWriteKeepsWhatIsNotItsOwn: Write refuses a directory with other files in it, and creates a secret only once.
func TestWriteKeepsWhatIsNotItsOwn(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	steady.Needs(t, steady.Facility("a static test binary", checkStatic(self, "")))
	plan := smallPlan()
	if os.Geteuid() != 0 { // only root can give files to another user
		plan.User = fmt.Sprintf("%d:%d", os.Geteuid(), os.Getegid())
	}
	dir, parts := t.TempDir(), Parts{Filch: self}
	if err := os.WriteFile(filepath.Join(dir, "precious"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := plan.Write(dir, parts, ""); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("a directory with something in it: %v", err)
	}
	dir = filepath.Join(t.TempDir(), "new")
	var tokens []string
	for range 2 {
		if err := plan.Write(dir, parts, ""); err != nil {
			t.Fatal(err)
		}
		token, err := os.ReadFile(filepath.Join(dir, "token"))
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, string(token))
	}
	if tokens[0] != tokens[1] {
		t.Error("the second time the token is another one")
	}
	for _, secret := range []string{"token", "token.env"} {
		if about, err := os.Stat(filepath.Join(dir, secret)); err != nil || about.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", secret, about.Mode(), err)
		}
	}
	file, err := os.ReadFile(filepath.Join(dir, FileName))
	if err != nil || strings.Contains(string(file), strings.TrimSpace(tokens[0])) {
		t.Errorf("the compose file has the secret (%v)", err)
	}
}

// TestProgramsThatCannotRunThere are refused before an image is built.
func TestProgramsThatCannotRunThere(t *testing.T) {
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := checkStatic(script, ""); err == nil || !strings.Contains(err.Error(), "not a Linux executable") {
		t.Error(err)
	}
	hello := filepath.Join(t.TempDir(), "hello.go")
	if err := os.WriteFile(hello, []byte("package main\n\nfunc main() {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "program")
	build := exec.Command("go", "build", "-o", program, hello)
	build.Env = append(os.Environ(), "GOOS=linux", "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	text, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	binary.LittleEndian.PutUint16(text[18:], uint16(elf.EM_AARCH64)) // only the header counts; compiling for arm64 begins with the runtime
	if err := os.WriteFile(program, text, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := checkStatic(program, "arm64"); err != nil {
		t.Error(err)
	}
	if err := checkStatic(program, "amd64"); err == nil || !strings.Contains(err.Error(), "GOARCH=amd64") {
		t.Errorf("a program for another architecture: %v", err)
	}
}

// TestComposeTakesTheFile: docker-compose, where it is installed, reads the file.
func TestComposeTakesTheFile(t *testing.T) {
	name := steady.ProgramPath(t, "docker-compose")
	dir := t.TempDir()
	for file, text := range map[string]string{FileName: string(smallPlan().File()), "token.env": "A=b\n", "token": ""} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, profile := range []string{"none", MetricsProfile} {
		c := exec.Command(name, "--profile", profile, "config")
		c.Dir = dir
		out, err := c.CombinedOutput()
		if err != nil || !strings.Contains(string(out), "ipv4_address: 10.77.2.12") {
			t.Errorf("profile %s: %v\n%s", profile, err, out)
		}
	}
}

// TestShellThatNeedsLibrariesIsNone: many systems have a busybox that needs libraries, and the image has none.
func TestShellThatNeedsLibrariesIsNone(t *testing.T) {
	sh, err := exec.LookPath("sh")
	steady.Needs(t, steady.Feature("a dynamically linked shell", err == nil && checkStatic(sh, "") != nil))
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	if _, err := FindShell(""); err == nil || !strings.Contains(err.Error(), "busybox is not installed") {
		t.Errorf("without any: %v", err)
	}
	if err := os.Symlink(sh, filepath.Join(bin, "busybox")); err != nil {
		t.Fatal(err)
	}
	if _, err := FindShell(""); err == nil || !strings.Contains(err.Error(), "needs shared libraries") {
		t.Errorf("one with libraries: %v", err)
	}
}
