//go:build linux && !amd64 && !arm64 && !arm

package wasm

const auditArch, callFcntl = 0, 0

// callsOfSystem is empty on architectures where the necessary system calls have not been determined.
var callsOfSystem []uint32
