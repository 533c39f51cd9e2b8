package run

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/filchsched/filch/cmd/filch/internal/heap"
	"github.com/filchsched/filch/cmd/filch/internal/jobflags"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/sandbox"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/carriedjob"
)

// A carryServer serves the files of a run with --carry to peers, and receives the files that their commands write. A
// run without --carry has a nil *carryServer.
type carryServer struct {
	*streamServer
	job            *carriedjob.Job
	folder         *folder.Folder
	locator        *fileLocator
	folderID       wire.Key // identifies the directory to peers
	selection      *jobflags.FileSelection
	dataDirs       []string        // see machine.Project.DataDirs
	printedNotices map[string]bool // used by isNewNotice
	// machineAccess decides which files of this machine remote commands may see. If it is nil, they see only the carried
	// directory.
	machineAccess   *machine.Machine
	revokeArgAccess func() // revokes access to the paths on the command line

	checkpoints *runCheckpoints // nil without --checkpoint

	pendingTransfers atomic.Int32 // interrupted commands with files still in transit
}

// dataDirsToWithhold returns the data directory of a run's node, which is "" for a temporary node, and the user's default
// data directory if another node has used it.
func dataDirsToWithhold(node *control.Node) []string {
	standard, _ := control.DefaultDataDir(os.Getenv) // after an error, there is no such directory
	standard, err := filepath.Abs(cmp.Or(os.Getenv("FILCH_DATA_DIR"), standard))
	if err == nil { // within another systemd service, the default is the directory of that service
		_, err = os.Stat(filepath.Join(standard, "incarnation"))
	}
	if err != nil || standard == node.DataDir {
		return []string{node.DataDir}
	}
	return []string{node.DataDir, standard}
}

// postponeFirstCollection spares a short run the garbage collections that reading its first listings would cause.
var postponeFirstCollection = sync.OnceFunc(heap.PostponeCollection)

// newCarryServer opens the files of the run's commands, which start in dir. hasView lets them see this whole machine.
func (d *distributor) newCarryServer(dir string, hasView bool) (*carryServer, error) {
	o := d.run.options
	c := &carryServer{
		selection: o.job.Files.Selection(o.literal), dataDirs: dataDirsToWithhold(&d.cluster.node),
		printedNotices: make(map[string]bool), revokeArgAccess: func() {},
	}
	source := carriedjob.Source{
		Project: machine.Project{Dir: dir, Show: o.job.Files.ShowPaths, DataDirs: c.dataDirs},
		Choice:  c.selection.Choice, HasView: hasView, CachedView: cachedMachine,
	}
	if hasView {
		postponeFirstCollection()
		source.Project.Above = outermostBuildDir(cmp.Or(o.job.Files.CallerPID, os.Getpid()))
	}
	var err error
	if c.folder, c.machineAccess, err = source.Open(); err != nil {
		return nil, err
	}
	if hasView {
		c.revokeArgAccess, c.folderID = c.machineAccess.Name(d.run.withoutParentDirs(d.run.commandWords...)), folderIDOf("machine of "+c.machineAccess.Project())
	} else {
		c.folderID = folderIDOf(c.folder.Root() + "/./" + c.folder.Dir())
	}
	folder.RemoveExpiredResults(folder.UserKeepDir())
	c.streamServer, c.locator, c.job = newStreamServer(c.folder), newFileLocator(c.folder), carriedjob.New(d.asOwner())
	c.job.SetFolder(c.folder, c.machineAccess)
	c.folder.SetHooks(carriedjob.Hooks(func(wire.Key) *carriedjob.Job { return c.job }))
	c.folder.WhenReturned(c.job.ReportReturn)
	c.folder.WhenApplied(d.passOnReceipt)
	c.folder.WhenInUse(func(conflict *folder.ConflictError) { d.noteConflict(conflict.Error(), 0) })
	return c, nil
}

// scopeMarks returns further entries for command.Carry.Show. A peer asks only one job for the files of all running jobs whose
// lists are equal, so the lists must differ if the jobs may share different paths. A run shares the paths that its rows name,
// and so has a mark of its own. The many jobs of "filch exec" in a build must be able to use one view.
func (c *carryServer) scopeMarks(isExec bool) []string {
	switch {
	case c.machineAccess == nil:
		return nil
	case isExec:
		return c.machineAccess.PythonPaths().Readable
	}
	return []string{machine.RunMark(c.runKey[:])}
}

// asOwner describes the run to package carriedjob.
func (d *distributor) asOwner() carriedjob.Owner {
	return carriedjob.Owner{
		FirstNumber: 1, KeepIn: folder.UserKeepDir(),
		MayRestart:    func() bool { return d.canRunLocally && d.mayStartAgain() },
		IsInterrupted: func() bool { return d.run.stopper.OutputCtx.Err() != nil },
		// With --idempotent, a command is also stopped because its duplicate has finished.
		IsUnfinished: func(uint64) bool { return d.run.stopper.StartCtx.Err() == nil && !d.terms.Idempotent },
		Warn: func(text string) {
			if d.run.stopper.OutputCtx.Err() != nil {
				d.run.noticeAfterSignal("%s", text)
			} else {
				d.run.notice("%s", text)
			}
		},
	}
}

// machineCache holds the views of this machine that the process serves, one for each combination of directory, build
// root and access rules. They outlast their jobs, so that the commands of a build need not each scan for changes again.
var machineCache struct {
	mu sync.Mutex
	by map[string]*machine.Machine
}

// cachedMachine returns the view of this machine for a project, and opens it on first use.
func cachedMachine(p machine.Project) (*machine.Machine, error) {
	machineCache.mu.Lock()
	defer machineCache.mu.Unlock()
	key := fmt.Sprintf("%q %q %q %q", p.Dir, p.Above, p.Show, p.DataDirs)
	if m := machineCache.by[key]; m != nil {
		if m.Reuse(os.Environ()) {
			return m, nil
		}
		_ = m.Close() // an attendant changes its environment only between jobs
		delete(machineCache.by, key)
	}
	m, err := machine.Open(p)
	if err != nil {
		return nil, err
	}
	if machineCache.by == nil {
		machineCache.by = make(map[string]*machine.Machine)
	}
	machineCache.by[key] = m
	return m, nil
}

// folderIDOf returns the ID under which peers cache the files of dir, so that the next run in dir can reuse them. The
// ID is derived from a secret in the user's cache directory, so other users cannot guess it. If the secret cannot be
// stored, each run gets a new ID.
func folderIDOf(dir string) (name wire.Key) {
	secret := make([]byte, 32)
	rand.Read(secret)
	if cache, err := os.UserCacheDir(); err == nil {
		file := filepath.Join(cache, "filch", "folders")
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err == nil {
			if f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
				_, err = f.Write(secret)
				if errors.Join(err, f.Close()) != nil {
					os.Remove(file)
				}
			} else if kept, err := os.ReadFile(file); err == nil && len(kept) == len(secret) {
				secret = kept
			}
		}
	}
	sum := hmac.New(sha256.New, secret)
	sum.Write([]byte(dir))
	copy(name[:], sum.Sum(nil))
	return name
}

// shareRowFiles gives peers access to the files that row names, until drop is called. It does nothing if c is nil.
func (c *carryServer) shareRowFiles(row parallel.Row, x *execution) (drop func(), err error) {
	switch {
	case c != nil && c.machineAccess != nil:
		words := x.withoutParentDirs(x.inputs.Template.Line(row))
		if x.inputs.dirOf != nil {
			words = append(words, x.absoluteDirOf(row))
		}
		return c.machineAccess.Name(words), nil
	case c == nil || !c.selection.Choice.More:
		return func() {}, nil
	}
	return c.folder.Add(c.selection.RowPaths(row))
}

// shareRowFiles gives peers access to the files that row names, until drop is called. It does nothing if the run does
// not carry files.
func (x *execution) shareRowFiles(row parallel.Row) (drop func(), err error) {
	if x.distributor == nil {
		return func() {}, nil
	}
	if drop, err = x.distributor.carry.shareRowFiles(row, x); err != nil {
		return nil, err
	}
	if err := x.checkpoints().addRow(row); err != nil {
		drop()
		return nil, err
	}
	return drop, nil
}

// checkpoints returns the receiver of the run's checkpoints, or nil.
func (x *execution) checkpoints() *runCheckpoints {
	if x.distributor == nil || x.distributor.carry == nil {
		return nil
	}
	return x.distributor.carry.checkpoints
}

// endRemoteLocks releases the locks of earlier attempts of a row that is about to run in this process.
func (x *execution) endRemoteLocks(index uint64) {
	if x.distributor != nil && x.distributor.carry != nil {
		folder.EndHolds(wire.Claimant(x.distributor.carry.runKey, index))
	}
}

func (c *carryServer) close() {
	if c != nil {
		c.stop()
		c.folder.Close()
		c.revokeArgAccess()
	}
}

// isNewNotice records a notice and reports whether this is its first occurrence, so that it is printed only once. Only
// the goroutine that runs commitLoop may call it.
func (c *carryServer) isNewNotice(notice string) bool {
	is := !c.printedNotices[notice]
	c.printedNotices[notice] = true
	return is
}

// failureReasonToShow prepares for display the reason that a peer gave for a failed command. It removes advice to share a
// path that is private or has been advised before, and returns "" if the reason repeats the advice to use --send.
func (c *carryServer) failureReasonToShow(reason string) string {
	if c == nil {
		return reason
	}
	for _, dataDir := range c.dataDirs {
		switch {
		case dataDir == "":
		case strings.Contains(reason, " "+filepath.Join(dataDir, control.SocketName)+":"):
			reason = `the command calls filch, which cannot reach your node from a carried command on another node: give a nested "filch run" the flag --local, or let the command run on this machine`
		case strings.Contains(reason+"/", " "+dataDir+"/"):
			reason += " (filch never sends your node's data directory: move it out of the project, or make the command skip it)"
		}
	}
	if c.streamServer != nil && c.channels != "" { // a Python program may see only the exception, so that must have the best advice
		if better := c.job.ExplainNeedOfState(reason); better != "" {
			return wire.Printable(better)
		}
	}
	omitsAdvice := func(path string) bool {
		isPrivate := c.machineAccess != nil && filepath.IsAbs(path) && c.machineAccess.IsPrivate(path)
		return isPrivate || c.channels == "" && !c.isNewNotice("share "+path)
	}
	return wire.Printable(sandbox.WithoutAdvice(reason, omitsAdvice, c.isNewNotice))
}
