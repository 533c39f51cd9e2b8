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

// An unplaced result is in the data directory, and its outcome is recorded. It has to come into the folder of its job.
type unplacedResult struct {
	file      string
	carry     *command.Carry
	job       *home.Job
	succeeded bool   // the command succeeded
	taskName  string // of the task
	lastErr   error  // the last try has failed for it
}

// The pauses between tries to place results, for which a disk may be full or a folder gone.
const (
	minPlaceRetryDelay = time.Second
	maxPlaceRetryDelay = time.Minute
)

// place brings a result home. What fails is tried again (retryLoop), and at the next start.
func (f *Files) place(folder *carry.Folder, u unplacedResult) {
	if err := f.tryPlace(folder, u); err != nil {
		f.log.Warn("cannot write a command's result files to its directory: this node will keep trying", "folder", u.carry.Root, "kept", u.file, "err", err)
		f.queueRetry(u, err)
	}
}

// queueRetry has retryLoop try a result. Its job is remembered until then: the next start of the node has to know where the result belongs.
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
	case u.carry.Away != nil && !carry.IsObserved(io.NewSectionReader(r, 0, 1)): // it waits for the machine that has the folder
		err = f.snapshots.storeResult(&u)
		f.waitsChanged() // there may be no room for more
	default:
		os.Remove(u.file)
	}
	return err
}

// retryLoop tries again to place results, less and less often while that fails, until ctx is done.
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

// retryUnplaced tries all results that wait, in order, and returns how many still do.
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
		} else if errors.Is(err, errSnapshotDropped) { // its job has another home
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

// Waits implements home.Stage. Commands that began now would not find what those before them have made.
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

// unplacedReason returns why results of a job that has ended are not in its folder; "": all are.
func (f *Files) unplacedReason(j *home.Job) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	k := slices.IndexFunc(f.unplaced, func(u unplacedResult) bool { return u.job.ID == j.ID })
	if k < 0 {
		return ""
	}
	return fmt.Sprintf("the job's result files could not be written to %s yet, and this node will keep trying: %v", f.unplaced[k].carry.Root, f.unplaced[k].lastErr)
}

// problem returns what filch doctor reports of results that wait; "": nothing.
func (f *Files) problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unplaced) == 0 {
		return ""
	}
	return fmt.Sprintf("results: the result files of %d commands could not be written yet, for example to %s (%v): free up space or restore the directory; this node retries at least once a minute", len(f.unplaced), f.unplaced[0].carry.Root, f.unplaced[0].lastErr)
}
