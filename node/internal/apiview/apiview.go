package apiview

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
)

// MaxLine is how many bytes of a command or name an answer shows.
const MaxLine = 120

// TaskState is how a task has ended, in the API's words.
func TaskState(s task.State) string {
	return map[task.State]string{task.Done: control.TaskDone, task.Failed: control.TaskFailed, task.Cancelled: control.TaskCancelled}[s]
}

// TimeLeft returns an estimate as the API has it.
func TimeLeft(l home.Left, ok bool) (*float64, *[2]float64) {
	if !ok {
		return nil, nil
	}
	return &l.Likely, &[2]float64{l.Least, l.Most}
}

// NonNilBytes returns a copy of b that is never nil, so that JSON has "" and not null.
func NonNilBytes(b []byte) []byte { return append([]byte{}, b...) }

// NameAmong returns the name of the member with the given ID. It returns the ID if the name is unknown or ambiguous.
func NameAmong(all []control.Member, id string) string {
	i := slices.IndexFunc(all, func(m control.Member) bool { return m.ID == id })
	if i < 0 || all[i].Name == "" {
		return id
	}
	for k := range all {
		if k != i && all[k].Name == all[i].Name {
			return id
		}
	}
	return all[i].Name
}

// ListSome joins the first few names with commas, and says how many more there are.
func ListSome(names []string) string {
	const maxNames = 5
	if len(names) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return strings.Join(names, ", ")
}

// WithCompetitor puts a job's competitor in front of the other reasons why its tasks wait, if there are any.
func WithCompetitor(share *control.Share, reasons []string) []string {
	if share.Waits() == "" || len(reasons) == 0 {
		return reasons
	}
	return append([]string{share.Waits()}, reasons...)
}

// ByClock is when something happened in this process, as the clock has it now: many machines boot with a wrong one, and ages are
// counted from what is told here.
func ByClock(at time.Time) time.Time { return adjustForClockChange(time.Since(at), at, time.Now()) }

// adjustForClockChange is the time so long before now, which is at unless the clock was set meanwhile.
func adjustForClockChange(age time.Duration, at, now time.Time) time.Time {
	set := now.Add(-age).Round(0)
	if set.Sub(at.Round(0)).Abs() < time.Second {
		return at // to the nanosecond the same each time
	}
	return set.Round(time.Second)
}

// ParseSeq reads START.NUMBER.
func ParseSeq(s string) (seq uint64, ok bool) {
	start, number, ok := strings.Cut(s, ".")
	inc, bad1 := strconv.ParseUint(start, 10, 32)
	num, bad2 := strconv.ParseUint(number, 10, 32)
	return inc<<32 | num, ok && bad1 == nil && bad2 == nil
}

// HeaderOf returns what the commands of a job have in common; nil: it has none.
func HeaderOf(j *home.Job) *command.Header {
	if j.Kind != task.KindProc {
		return nil
	}
	h, err := command.DecodeHeader(j.Header())
	if err != nil {
		return nil
	}
	return &h
}

// CarriedBy returns what a job carries; nil: nothing.
func CarriedBy(j *home.Job) *command.Carry {
	if h := HeaderOf(j); h != nil {
		return h.Carry
	}
	return nil
}
