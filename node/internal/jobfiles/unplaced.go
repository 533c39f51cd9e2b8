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
type unplaced struct {
	file string
	of   *command.Carry
	job  *home.Job
	done bool   // the command succeeded
	name string // of the task
	why  error  // the last try has failed for it
}

// The pauses between tries to place results, for which a disk may be full or a folder gone.
const (
	placeAgainFirst = time.Second
	placeAgainMax   = time.Minute
)

// place brings a result home. What fails is tried again (placeLater), and at the next start.
func (f *Files) place(folder *carry.Folder, u unplaced) {
	if err := f.tryPlace(folder, u); err != nil {
		f.log.Warn("cannot write a command's result files to its directory: this node will keep trying", "folder", u.of.Root, "kept", u.file, "err", err)
		f.wait(u, err)
	}
}

// wait has placeLater try a result. Its job is remembered until then: the next start of the node has to know where the result belongs.
func (f *Files) wait(u unplaced, why error) {
	u.why = why
	u.job.Hold(1)
	f.snapshots.pend(u.of, 1)
	f.mu.Lock()
	f.unplaced = append(f.unplaced, u)
	f.mu.Unlock()
	f.steer()
	select {
	case f.more <- struct{}{}:
	default:
	}
}

func (f *Files) tryPlace(folder *carry.Folder, u unplaced) error {
	if u.of.Away != nil {
		placing := f.snapshots.placing(u.of.Away.Snapshot)
		placing.Lock()
		defer placing.Unlock()
		if err := complete(folder, u.file); err != nil {
			return err
		}
	}
	r, err := os.Open(u.file)
	if err != nil {
		return err
	}
	defer r.Close()
	t, err := folder.Take(r, u.done, u.name)
	switch f.tell(&t); {
	case err != nil:
	case u.of.Away != nil && !carry.IsObserved(io.NewSectionReader(r, 0, 1)): // it waits for the machine that has the folder
		err = f.snapshots.keep(&u)
		f.steer() // there may be no room for more
	default:
		os.Remove(u.file)
	}
	return err
}

// placeLater tries again to place results, less and less often while that fails, until ctx is done.
func (f *Files) placeLater(ctx context.Context) {
	for pause := placeAgainFirst; ; {
		f.mu.Lock()
		waiting := len(f.unplaced)
		f.mu.Unlock()
		if waiting == 0 {
			pause = placeAgainFirst
			select {
			case <-f.more:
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
		if pause = min(2*pause, placeAgainMax); f.placeAll() < waiting {
			pause = placeAgainFirst
		}
	}
}

// placeAll tries all results that wait, in order, and returns how many still do.
func (f *Files) placeAll() int {
	f.mu.Lock()
	all := f.unplaced
	f.mu.Unlock()
	var left []unplaced
	for _, u := range all {
		folder, err := f.folderOf(u.of, u.job.Submitted)
		if err == nil {
			err = f.tryPlace(folder, u)
			f.shut(u.of, folder)
		} else if errors.Is(err, errDropped) { // its job has another home
			_ = os.Remove(u.file)
		}
		if _, gone := os.Lstat(u.file); err != nil && !errors.Is(gone, fs.ErrNotExist) {
			u.why = err
			left = append(left, u)
		} else {
			u.job.Hold(-1)
			f.snapshots.pend(u.of, -1)
		}
	}
	f.mu.Lock()
	f.unplaced = append(left, f.unplaced[len(all):]...)
	waiting := len(f.unplaced)
	f.mu.Unlock()
	if len(left) < len(all) {
		f.steer()
	}
	return waiting
}

// Waits implements home.Stage. Commands that began now would not find what those before them have made.
func (f *Files) Waits(j *home.Job) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unplaced) == 0 && f.snapshots.isUnused() {
		return ""
	}
	c := apiview.CarriedBy(j)
	if c == nil {
		return ""
	}
	if c.Away != nil {
		if why := cmp.Or(f.snapshots.full(0), f.cramped[j], f.snapshots.uncopied(c.Away.Snapshot)); why != "" {
			return why
		}
	}
	k := slices.IndexFunc(f.unplaced, func(u unplaced) bool { return u.of.Root == c.Root })
	if k < 0 {
		return ""
	}
	return fmt.Sprintf("the result files of earlier commands could not be written to %s yet: %v", c.Root, f.unplaced[k].why)
}

// late returns why results of a job that has ended are not in its folder; "": all are.
func (f *Files) late(j *home.Job) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	k := slices.IndexFunc(f.unplaced, func(u unplaced) bool { return u.job.ID == j.ID })
	if k < 0 {
		return ""
	}
	return fmt.Sprintf("the job's result files could not be written to %s yet, and this node will keep trying: %v", f.unplaced[k].of.Root, f.unplaced[k].why)
}

// problem returns what filch doctor reports of results that wait; "": nothing.
func (f *Files) problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unplaced) == 0 {
		return ""
	}
	return fmt.Sprintf("results: the result files of %d commands could not be written yet, for example to %s (%v): free up space or restore the directory; this node retries at least once a minute", len(f.unplaced), f.unplaced[0].of.Root, f.unplaced[0].why)
}
