package carry

import (
	"errors"
	"fmt"
	"io"

	"github.com/filchsched/filch/node/carry/internal/replace"
)

// Apply validates the changes of a command, and commits all or none of them. Each call of results must return a reader
// that starts at their beginning. For results that may have been partly applied before, use Take.
//
// If the changes conflict, the error wraps a *ConflictError. With mayRerun, nothing has changed in that case, and the
// caller runs the command at home. Without it, the conflicting files are saved under names that end in name, and the
// command has failed.
func (f *Folder) Apply(results func() io.Reader, succeeded bool, name string, mayRerun bool) (Taken, error) {
	v, err := f.Validate(results, mayRerun)
	if err != nil {
		return Taken{}, err
	}
	defer v.Release()
	return v.Apply(succeeded, name)
}

// Apply commits all or none of the validated changes of a command. It is the part of Folder.Apply that follows
// Validate.
func (v *Validated) Apply(succeeded bool, name string) (t Taken, err error) {
	conflict := v.conflict
	commit := v.atomicDelivery(succeeded)
	if conflict == nil {
		t, conflict = v.folder.deliver(v.Changes(), commit)
		if v.mayRerun || !errors.As(conflict, new(*ConflictError)) {
			return t, conflict
		}
	}
	rescue := &delivery{conflictSuffix: name, mayGuessAttributes: true, afterConflict: true, keepExisting: v.conflict != nil || commit.keepExisting}
	if t, err = v.folder.deliver(v.Changes(), rescue); err != nil || t.Err() != nil {
		if cause := new(ConflictError); errors.As(conflict, &cause) && cause.Reason != replace.ErrChanged.Error() {
			t.cause = cause
		}
		return t, err
	}
	return t, cannotRerunError(conflict)
}

// Check returns the *ConflictError that Apply would return at this moment, and changes nothing.
func (v *Validated) Check(succeeded bool) error {
	if v.conflict != nil {
		return v.conflict
	}
	trial := v.atomicDelivery(succeeded)
	trial.dryRun = true
	_, err := v.folder.deliver(v.Changes(), trial)
	return err
}

// atomicDelivery returns a delivery that commits all or none of the validated changes.
func (v *Validated) atomicDelivery(succeeded bool) *delivery {
	return &delivery{succeeded: succeeded, atomic: true, mayGuessAttributes: !v.mayRerun, mustBeAbsent: v.mustBeAbsent, originals: v.originals}
}

// cannotRerunError returns the error for a command that has conflicting results and cannot be restarted at home.
func cannotRerunError(conflict error) error {
	remedy := "run it again"
	if c := new(ConflictError); errors.As(conflict, &c) {
		switch c.Reason {
		case errForeignOwner.Error(), errAttributesMayDiffer.Error(), errPermissionsFromACL.Error(), errHasHardLinks.Error(), errSecretInDir.Error():
			remedy = "run it without --carry" // another remote attempt would end in the same way
		}
	}
	return fmt.Errorf("%w, and the command cannot be restarted on the machine that has the file: %s", conflict, remedy)
}
