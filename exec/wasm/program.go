package wasm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
)

// maxProgram bounds the size of a program's file, in bytes.
const maxProgram = 1 << 30

// start is the function with which a program begins.
const start = "_start"

// readProgram returns the contents of a program's file.
func readProgram(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	is, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !is.Mode().IsRegular() || is.Size() > maxProgram {
		return nil, fmt.Errorf("no file of up to %d MiB", maxProgram>>20)
	}
	if is.Mode()&0o111 == 0 { // the kernel has not looked, if the program is confined
		return nil, errors.New("permission denied: make it executable (chmod +x)")
	}
	program := make([]byte, is.Size())
	if _, err := io.ReadFull(f, program); err != nil {
		return nil, err
	}
	const module, component = "\x00asm\x01\x00\x00\x00", "\x00asm\x0d\x00\x01\x00"
	switch {
	case bytes.HasPrefix(program, []byte(module)):
		return program, nil
	case bytes.HasPrefix(program, []byte(component)):
		return nil, errors.New("it is a component, for WASI preview 2: build it for preview 1 (wasm32-wasip1)")
	}
	return nil, errors.New("it is no WebAssembly program")
}

// isProgram reports whether a file is still executable and has these contents. Its size and times would not prove that.
func isProgram(path string, program []byte) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	if is, err := f.Stat(); err != nil || is.Size() != int64(len(program)) || is.Mode()&0o111 == 0 {
		return false
	}
	buf := make([]byte, min(len(program), 64<<10))
	for want := range slices.Chunk(program, len(buf)) {
		if _, err := io.ReadFull(f, buf[:len(want)]); err != nil || !bytes.Equal(buf[:len(want)], want) {
			return false
		}
	}
	return true
}

// isGo reports whether a program was built by Go, which begins it with its build ID.
func isGo(program []byte) bool {
	return bytes.Contains(program[:min(len(program), 64)], []byte("go:buildid"))
}

// check returns why a module is no program for WASI preview 1; nil if it is one.
func check(m wazero.CompiledModule) error {
	for _, f := range m.ImportedFunctions() {
		if module, name, _ := f.Import(); module != wasi_snapshot_preview1.ModuleName {
			return fmt.Errorf("it needs %s.%s, which WASI preview 1 does not have: build it for that (GOOS=wasip1, wasm32-wasip1)", module, name)
		}
	}
	if m.ExportedFunctions()[start] == nil {
		return fmt.Errorf("it is a library, without a function %s: build it as a program", start)
	}
	return nil
}
