package fit

import (
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
)

// Labels that every node has, whatever its owner says of it: its operating system and processor, as Go calls them.
const (
	labelOS   = "os="
	labelArch = "arch="
)

// Program returns the labels of the nodes that can execute the program with which a command line begins, or task.WebAssembly if all can that know how. It has none if
// that is a script, or is not in the folder dir but on the node that runs it.
func Program(dir, line string) []string {
	if labels, inside := program(dir, line); inside {
		return labels
	}
	return nil
}

// WebAssemblyOutside reports whether a command line begins with the path of a WebAssembly program that is not in the folder dir, and does not travel with it.
func WebAssemblyOutside(dir, line string) bool {
	labels, inside := program(dir, line)
	return !inside && slices.Contains(labels, task.WebAssembly)
}

// program is Program for a file in any folder, and reports whether that is in dir.
func program(dir, line string) (labels []string, inside bool) {
	var file string
	for _, word := range strings.Fields(line) {
		if file = strings.Trim(word, `'"`); !strings.Contains(word, "=") {
			break
		}
	}
	if !strings.ContainsRune(file, filepath.Separator) {
		return nil, false
	}
	if !filepath.IsAbs(file) {
		file = filepath.Join(dir, file)
	}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // to open a pipe would wait
		return nil, false // the shell may know what it means
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	head := make([]byte, 20)
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, false
	}
	within, err := filepath.Rel(dir, file)
	return executedBy(head), err == nil && filepath.IsLocal(within)
}

// elfMachines are the processors by the numbers that stand for them in ELF programs.
var elfMachines = map[uint16]string{40: "arm", 62: "amd64", 183: "arm64", 243: "riscv64", 258: "loong64"}

// executedBy reads the first bytes of a program.
func executedBy(head []byte) (labels []string) {
	const (
		linux, anySystem = 3, 0
		machO64          = "\xcf\xfa\xed\xfe"
		appleARM         = 0x0100000c
	)
	switch {
	case string(head[:4]) == "\x00asm":
		return []string{task.WebAssembly}
	case string(head[:4]) == "\x7fELF":
		if head[7] == linux || head[7] == anySystem {
			labels = append(labels, labelOS+"linux")
		}
		order := binary.ByteOrder(binary.LittleEndian)
		if head[5] == 2 {
			order = binary.BigEndian
		}
		if arch := elfMachines[order.Uint16(head[18:])]; arch != "" {
			labels = append(labels, labelArch+arch)
		}
	case string(head[:4]) == machO64:
		labels = append(labels, labelOS+"darwin")
		if binary.LittleEndian.Uint32(head[4:]) == appleARM { // those for amd64 run on all
			labels = append(labels, labelArch+"arm64")
		}
	}
	return labels
}
