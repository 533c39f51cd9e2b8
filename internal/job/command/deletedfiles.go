package command

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/base/interop"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/steal/core"
)

// deletedFilesNotice is the line of Result.Notice with which release d14b83ee reports that a device has no lasting directory
// for a command's files. That release sends no code for it, and can no longer change the words.
const deletedFilesNotice = "the command has left files in its working directory, which is also its ~, and filch deletes them: use absolute paths to keep files"

// FailIfFilesWereDeleted turns each success in o into a failure if its Result reports that the node has deleted the files that
// the command has left. o may belong to any kind of task.
func FailIfFilesWereDeleted(o *core.Outcome) {
	for k, value := range o.Values {
		if !bytes.Contains(value, []byte(deletedFilesNotice)) {
			continue
		}
		r, err := DecodeResult(value)
		before, after, isReported := strings.Cut(r.Notice, deletedFilesNotice)
		index := o.Lo + uint64(k)
		position, hasFailed := slices.BinarySearchFunc(o.Exceptions, index, func(x core.Exception, i uint64) int { return cmp.Compare(x.Index, i) })
		if err != nil || !isReported || hasFailed {
			continue
		}
		r.State, r.Exit, r.Notice = task.Failed, proc.ExitFilchFailed, strings.TrimSpace(before+after)
		r.Reason = cause.Text(fmt.Sprintf("the command has run, but %s has deleted the files that it left in ~ or its working directory, "+
			"because that node runs an older release of filch: %s, or use absolute paths", r.Host, interop.Older.Remedy(r.Host)))
		o.Values[k], _ = r.Append(nil) // a task without a Result fails too
		o.Exceptions = slices.Insert(o.Exceptions, position, core.Exception{Index: index, State: task.Failed, Exit: proc.ExitFilchFailed, Reason: r.Reason})
	}
}
