package plant

var (
	wasmBounds = check{folder: "exec/wasm", run: "TestConfinedProgramLeavesItsFolderInNoWay"}
	wasmKernel = check{folder: "exec/wasm", run: "TestTheKernelConfinesTheProcess"}
)

// wasmFaults open the machine to a confined WebAssembly program, or one command to the next.
var wasmFaults = []fault{
	{
		name: "links lead out of its folder",
		file: "exec/wasm/quota.go",
		old:  `err != nil && !errors.As(err, new(syscall.Errno))`,
		new:  `err == errors.ErrUnsupported && !errors.As(err, new(syscall.Errno))`,
		test: wasmBounds,
		says: "stat",
	},
	{
		name: "the kernel lets it use every folder",
		file: "exec/wasm/confine_linux.go",
		old:  `range to {`,
		new:  `range append(to, proc.Folder{Path: "/"}) {`,
		test: wasmKernel,
		says: "read",
	},
	{
		name: "it may signal other processes",
		file: "exec/wasm/filter_linux.go",
		old:  `unix.SYS_FUTEX,`,
		new:  `unix.SYS_FUTEX, unix.SYS_KILL,`,
		test: wasmKernel,
		says: "kill",
	},
	{
		name: "a resident leaves its memory to the next command",
		file: "exec/wasm/system_unix.go",
		old:  `clear(m.reserved[:m.size])`,
		new:  ``,
		test: check{folder: "exec/wasm", run: "TestResidentKeepsNothingOfACommand"},
		says: "resident_linux_test.go",
	},
	{
		name: "a resident runs the program that it has loaded once",
		file: "exec/wasm/program.go",
		old:  `|| !bytes.Equal(buf[:len(want)], want)`,
		new:  ``,
		test: check{folder: "exec/wasm", run: "TestResidentRunsTheProgramAsItIsNow"},
		says: "want exit code 4",
	},
	{
		name: "a confined resident runs on between commands",
		file: "exec/proc/resident_linux.go",
		old:  `|| h.confined && !h.stopThreads()`,
		new:  ``,
		test: check{folder: "exec/wasm", run: "TestConfinedResidentStandsStillBetweenCommands"},
		says: "its state",
	},
}
