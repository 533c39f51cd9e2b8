//go:build !cgo

#include "go_asm.h"
#include "textflag.h"

DATA _cgo_init(SB)/8, $·checkSpace(SB)
GLOBL _cgo_init(SB), NOPTR, $8

GLOBL ·limit(SB), NOPTR, $16 // struct rlimit
GLOBL ·local(SB), NOPTR, $16 // thread-local storage of the first thread: g, which is at -8(FS)

TEXT ·checkSpace(SB), NOSPLIT|NOFRAME, $0
	MOVQ $97, AX // getrlimit
	MOVQ $9, DI  // RLIMIT_AS
	LEAQ ·limit(SB), SI
	SYSCALL
	TESTQ AX, AX
	JNE  enough
	MOVQ $const_minAddressSpace, CX
	CMPQ ·limit(SB), CX
	JCS  little
	MOVQ $const_gapStart, CX
	CMPQ ·limit(SB), CX
	JCS  enough
	MOVQ $const_gapEnd, CX
	CMPQ ·limit(SB), CX
	JCC  enough

little:
	MOVQ $1, AX // write
	MOVQ $2, DI
	MOVQ ·lowLimitMessage+0(SB), SI
	MOVQ ·lowLimitMessage+8(SB), DX
	SYSCALL
	MOVQ $231, AX // exit_group
	MOVQ $255, DI
	SYSCALL

enough:
	MOVQ $158, AX    // arch_prctl
	MOVQ $0x1002, DI // ARCH_SET_FS
	LEAQ ·local+8(SB), SI
	SYSCALL
	RET
