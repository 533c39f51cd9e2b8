package jobfiles

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/internal/apiview"
)

// This file tells the user of a submitted job about forbidden writes and about secrets that have left the machine.

const (
	// dirRejected is the subdirectory of the data directory that keeps the files of rejected attempts.
	dirRejected = "rejected"
	// maxWarnings is how many warnings are remembered, for all jobs together.
	maxWarnings = 256
	// maxShownWarnings is how many warnings the description of one job has.
	maxShownWarnings = 20
)

// A jobWarning is a message for the user of the job whose files have the given key.
type jobWarning struct {
	job  carry.Key
	text string
}

// hooksFor returns the hooks for a Folder that is opened for the job with the key opener.
func (f *Files) hooksFor(opener carry.Key) carry.JobHooks {
	return carry.JobHooks{MayRestart: f.mayRestart, Checkpoints: f.inboxOf, IsUnfinished: f.isUnfinished, Warn: func(job carry.Key, text string) {
		f.addWarning(cmp.Or(job, opener), text)
	}}
}

// addWarning logs a warning, and remembers it for the description of its job.
func (f *Files) addWarning(job carry.Key, text string) {
	f.log.Warn(text)
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.warnings) == maxWarnings {
		f.warnings = slices.Delete(f.warnings, 0, 1)
	}
	f.warnings = append(f.warnings, jobWarning{job, text})
}

// hasWarning reports whether a job has the given warning already.
func (f *Files) hasWarning(job carry.Key, text string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Contains(f.warnings, jobWarning{job, text})
}

// warningsOf returns the warnings of a job with one on each line.
func (f *Files) warningsOf(job carry.Key) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var texts []string
	for _, w := range f.warnings {
		if w.job == job && len(texts) < maxShownWarnings {
			texts = append(texts, w.text)
		}
	}
	return strings.Join(texts, "\n")
}

// mayRestart implements carry.JobHooks.MayRestart. For a job that is not attached yet, it returns false, and
// carry.Folder.Commit restarts the command if that turns out to be possible.
func (f *Files) mayRestart(job carry.Key) bool {
	f.mu.Lock()
	j := f.jobs[job]
	f.mu.Unlock()
	if j == nil || len(j.Terms().Each) > 0 {
		return false
	}
	terms, members := j.Terms(), f.config.Members()
	if c := apiview.CarriedBy(j); c != nil && c.Away != nil {
		return indexOfOrigin(members, c.Away) >= 0 && checkOriginMayRun(terms, c.Away, members) == nil
	}
	self := slices.DeleteFunc(slices.Clone(members), func(m control.Member) bool { return !m.Self })
	return terms.Gang == 0 && fit.Check(&terms, self).Able > 0
}

// keepDir returns the directory that keeps the files of rejected attempts.
func (f *Files) keepDir() string {
	if f.dataDir == "" {
		return carry.UserKeepDir()
	}
	return filepath.Join(f.dataDir, dirRejected)
}
