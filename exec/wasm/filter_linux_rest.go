//go:build linux && !amd64 && !arm64 && !arm

package wasm

const auditArch, callFcntl = 0, 0

// callsOfSystem is empty where nobody has tried which system calls are needed.
var callsOfSystem []uint32
