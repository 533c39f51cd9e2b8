package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
)

// An unplacedResult is the file changes of one command, which are stored in the data directory and still have to be
// written to the job's directory. The outcome of the command's task is already recorded.
type unplacedResult struct {
	file      string
	carry     *command.Carry
	job       *home.Job
	succeeded bool
	taskName  string // the task's index in decimal
	lastErr   error  // why the last attempt to write the changes failed
}

// These delays bound the backoff between attempts to write a command's file changes to the job's directory. An attempt
// can fail because the disk is full or the directory is missing.
const (
	minPlaceRetryDelay = time.Second
	maxPlaceRetryDelay = time.Minute
)

// place writes a command's file changes to its job's directory. If that fails, retryLoop tries again, and so does the
// next start of the node.
func (f *Files) place(folder *carry.Folder, u unplacedResult) {
	if err := f.tryPlace(folder, u); err != nil {
		f.log.Warn("cannot write a command's result files to its directory: this node will keep trying", "folder", u.carry.Root, "kept", u.file, "err", err)
		f.queueRetry(u, err)
	}
}

// queueRetry hands a command's file changes to retryLoop. It keeps the job table from forgetting the job until they are
// written, because after a restart the node needs the job to know where they belong.
func (f *Files) queueRetry(u unplacedResult, why error) {
	u.lastErr = why
	u.job.Hold(1)
	f.snapshots.addUnplaced(u.carry, 1)
	f.mu.Lock()
	f.unplaced = append(f.unplaced, u)
	f.mu.Unlock()
	f.waitsChanged()
	select {
	case f.retryWake <- struct{}{}:
	default:
	}
}

func (f *Files) tryPlace(folder *carry.Folder, u unplacedResult) error {
	if u.carry.Away != nil {
		placing := f.snapshots.placeLock(u.carry.Away.Snapshot)
		placing.Lock()
		defer placing.Unlock()
		if err := makeSelfContained(folder, u.file); err != nil {
			return err
		}
	}
	r, err := os.Open(u.file)
	if err != nil {
		return err
	}
	defer r.Close()
	t, err := folder.Take(r, u.succeeded, u.taskName)
	switch f.logWithheldSecrets(&t); {
	case err != nil:
	// The submitting machine has yet to fetch this result, unless it ran the command itself.
	case u.carry.Away != nil && !carry.IsObserved(io.NewSectionReader(r, 0, 1)):
		err = f.snapshots.storeResult(&u)
		f.waitsChanged() // the snapshot store may be full now
	default:
		os.Remove(u.file)
	}
	return err
}

// retryLoop retries writing the queued file changes of commands, with exponential backoff, until ctx is done.
func (f *Files) retryLoop(ctx context.Context) {
	for pause := minPlaceRetryDelay; ; {
		f.mu.Lock()
		waiting := len(f.unplaced)
		f.mu.Unlock()
		if waiting == 0 {
			pause = minPlaceRetryDelay
			select {
			case <-f.retryWake:
				continue
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		if pause = min(2*pause, maxPlaceRetryDelay); f.retryUnplaced() < waiting {
			pause = minPlaceRetryDelay
		}
	}
}

// retryUnplaced tries to write all queued file changes to their jobs' directories, in order, and returns how many
// commands' changes remain.
func (f *Files) retryUnplaced() int {
	f.mu.Lock()
	all := f.unplaced
	f.mu.Unlock()
	var remaining []unplacedResult
	for _, u := range all {
		folder, err := f.openFolder(u.carry, u.job.Submitted)
		if err == nil {
			err = f.tryPlace(folder, u)
			f.releaseFolder(u.carry, folder)
		} else if errors.Is(err, errSnapshotDropped) { // another node has taken the job over
			_ = os.Remove(u.file)
		}
		if _, statErr := os.Lstat(u.file); err != nil && !errors.Is(statErr, fs.ErrNotExist) {
			u.lastErr = err
			remaining = append(remaining, u)
		} else {
			u.job.Hold(-1)
			f.snapshots.addUnplaced(u.carry, -1)
		}
	}
	f.mu.Lock()
	f.unplaced = append(remaining, f.unplaced[len(all):]...)
	waiting := len(f.unplaced)
	f.mu.Unlock()
	if len(remaining) < len(all) {
		f.waitsChanged()
	}
	return waiting
}

// Waits returns why the job's tasks must not start now, or "" if they may. For example, a command that started before
// the file changes of earlier commands are written would not find their output files. Waits implements home.Stage.
func (f *Files) Waits(j *home.Job) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unplaced) == 0 && f.snapshots.isEmpty() {
		return ""
	}
	c := apiview.CarriedBy(j)
	if c == nil {
		return ""
	}
	if c.Away != nil {
		if why := cmp.Or(f.snapshots.noSpaceReason(0), f.diskFullReasons[j], f.snapshots.underReplicatedReason(c.Away.Snapshot)); why != "" {
			return why
		}
	}
	k := slices.IndexFunc(f.unplaced, func(u unplacedResult) bool { return u.carry.Root == c.Root })
	if k < 0 {
		return ""
	}
	return fmt.Sprintf("the result files of earlier commands could not be written to %s yet: %v", c.Root, f.unplaced[k].lastErr)
}

// unplacedReason explains why some results of a finished job are not in its directory yet. It returns "" if all are.
func (f *Files) unplacedReason(j *home.Job) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	k := slices.IndexFunc(f.unplaced, func(u unplacedResult) bool { return u.job.ID == j.ID })
	if k < 0 {
		return ""
	}
	return fmt.Sprintf("the job's result files could not be written to %s yet, and this node will keep trying: %v", f.unplaced[k].carry.Root, f.unplaced[k].lastErr)
}

// problem returns a message for filch doctor if the file changes of some commands could not be written yet, and ""
// otherwise.
func (f *Files) problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unplaced) == 0 {
		return ""
	}
	return fmt.Sprintf("results: the result files of %d commands could not be written yet, for example to %s (%v): free up space or restore the directory; this node retries at least once a minute", len(f.unplaced), f.unplaced[0].carry.Root, f.unplaced[0].lastErr)
}
