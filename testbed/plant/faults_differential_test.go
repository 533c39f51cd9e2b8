package plant

// differentialTest plays scenarios of one theme until the first one fails. That usually takes a few dozen; the rest is a
// margin, because a seed does not determine where its commands run.
func differentialTest(theme string) check {
	return check{folder: "testbed/differential", run: "TestCarriedCommandsActAsAtHome", root: true,
		env: []string{"FILCH_DIFFERENTIAL=400", "FILCH_DIFFERENTIAL_THEME=" + theme}}
}

const noLocalOrder = "no local order explains the history"

// differentialFaults let a carried command damage the files at home.
var differentialFaults = []fault{
	{
		name: "a query removes the log of a database that is open at home",
		file: "node/carry/inuse.go",
		old:  `if !ok || l.Path == skippedLockPlaceholder {`,
		new:  `if !ok || l.Path == skippedLockPlaceholder || l.Exclusive {`,
		test: differentialTest("database"),
		says: noLocalOrder,
	},
	{
		name: "results are accepted from a disk that was full for a while",
		file: "node/carry/diskwatch.go",
		old:  `return last.free, filled`,
		new:  `return last.free, last.free <= fullDiskBytes`,
		test: differentialTest("disk"),
		says: "crowded -> ENOSPC)",
	},
	{
		name: "the overlay copies up a file without its contents",
		file: "exec/view/holder/mounts_linux.go",
		old:  `",redirect_dir=on"`,
		new:  `",redirect_dir=on,metacopy=on"`, // as if the kernel's default were not overridden
		test: differentialTest("attributes"),
		says: `"\x00\x00\x00\x00\x00\x00"`,
	},
	{
		name: "an update under a lock is lost",
		file: "node/machine/inuse_linux.go",
		old:  `func TryLock(f *os.File, record, exclusive bool) bool {`,
		new:  `func TryLock(f *os.File, record, exclusive bool) bool { return true;`,
		test: differentialTest("lockfile"),
		says: noLocalOrder,
	},
	{
		name: "a file that is open at home is replaced",
		file: "node/carry/internal/replace/lease_linux.go",
		old:  `func (l *fileLease) acquire() bool {`,
		new:  `func (l *fileLease) acquire() bool { return true;`,
		test: differentialTest("write"),
		says: noLocalOrder,
	},
	{
		name: "a cached file is trusted if its size and time are unchanged",
		file: "exec/view/tree/entry.go",
		old:  `func Version(inode uint64, ctime int64) uint64 {`,
		new:  `func Version(inode uint64, ctime int64) uint64 { return 0;`,
		test: differentialTest("cache"),
		says: noLocalOrder,
	},
	{
		name: "a write through a memory mapping does not reach a node's cache",
		file: "node/machine/reads_linux.go",
		old:  `func (m *Machine) CheckReads() {`,
		new:  `func (m *Machine) CheckReads() { return;`,
		test: differentialTest("cache"),
		says: "(theme cache, directory mode false)", // as a stale read, or as an output that was built from one
	},
	{
		name: "a change is lost with the hard link through which it was made",
		file: "exec/view/sources_linux.go",
		old:  `if !intact[path] {`,
		new:  `if false && !intact[path] {`,
		test: differentialTest("names"),
		says: noLocalOrder,
	},
	{
		name: "a result is newer than an edit that it has missed",
		file: "node/carry/edits.go",
		old:  `func dateBefore(changes []view.Change, before, end int64) {`,
		new:  `func dateBefore(changes []view.Change, before, end int64) { return;`,
		test: differentialTest("build"),
		says: "built from an outdated source",
	},
	{
		name: "a conflict is a failure",
		file: "steal/core/rerun.go",
		old:  `o.MayRerun = `,
		new:  `o.MayRerun = false && `,
		test: differentialTest("write"),
		says: "failed although it could have run at home",
	},
}

func init() { faults["differential"] = differentialFaults }
