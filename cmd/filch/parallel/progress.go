package parallel

import (
	"fmt"
	"strings"
	"time"
)

// Progress is the number of tasks that a run has finished, and their total.
type Progress struct {
	Total   int64 // the number of tasks in the run, or 0 while the inputs are still being read
	Done    int64 // how many tasks have ended, whether they failed or not
	Failed  int64
	Running int64 // the commands that are running on this machine
	// Remote counts the commands that are running on other machines, and WaitingForFiles those of them that wait for a transfer.
	Remote, WaitingForFiles int64
	Elapsed                 time.Duration
	// Least and Most are the bounds of the estimated remaining time that Line shows. Most is 0 if there is no estimate.
	Least, Most time.Duration
}

// minBarWidth is the width of the narrowest progress bar that says more than the percentage alone.
const minBarWidth = 10

// Line renders p in at most width columns. It includes a bar if bar is set and there is room.
func (p Progress) Line(width int, bar bool) string {
	text := p.text()
	if p.Total > 0 && bar {
		if room := width - len(text) - len("[] "); room >= minBarWidth {
			filled := int(int64(room) * min(p.Done, p.Total) / p.Total)
			return "[" + strings.Repeat("#", filled) + strings.Repeat(".", room-filled) + "] " + text
		}
	}
	return text[:max(0, min(len(text), width))]
}

// Zenity renders p as GNU parallel writes its bar to a file. "zenity --progress" reads the text after # and the
// percentage.
func (p Progress) Zenity() string {
	left, _ := p.Left()
	return fmt.Sprintf("\r# %d sec\r%d\r%d%% %d:%d=%ds ", int(left.Seconds()), p.Done*100/max(p.Total, 1), p.Done*100/max(p.Total, 1), p.Done, max(0, p.Total-p.Done), int(left.Seconds()))
}

// Local renders p as GNU parallel writes its progress to a file. If eta is set, it includes the remaining time.
func (p Progress) Local(eta bool) string {
	average := p.Elapsed.Seconds() / float64(max(p.Done, 1))
	text := fmt.Sprintf("local:%d/%d/100%%/%.1fs ", p.Running, p.Done, average)
	if left, _ := p.Left(); eta {
		text = fmt.Sprintf("ETA: %ds Left: %d AVG: %.2fs  ", int(left.Seconds()), max(0, p.Total-p.Done), average) + text
	}
	return "\r" + text
}

// roughETAThreshold is the remaining time above which the estimate is shown in whole minutes.
const roughETAThreshold = 10 * time.Minute

// Counts renders p without times.
func (p Progress) Counts() string {
	var b strings.Builder
	if p.Total > 0 {
		fmt.Fprintf(&b, "%3d%% %d/%d", p.Done*100/p.Total, p.Done, p.Total)
	} else {
		fmt.Fprintf(&b, "%d done", p.Done)
	}
	if p.Failed > 0 {
		fmt.Fprintf(&b, ", %d failed", p.Failed)
	}
	fmt.Fprintf(&b, ", %d running", p.Running+p.Remote)
	if p.WaitingForFiles > 0 {
		fmt.Fprintf(&b, " (%d waiting for files)", p.WaitingForFiles)
	}
	return b.String()
}

func (p Progress) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %s", p.Counts(), formatDuration(p.Elapsed))
	if p.Most > 0 {
		unit := time.Second
		if p.Most > roughETAThreshold {
			unit = time.Minute
		}
		fmt.Fprintf(&b, ", ETA %s-%s", formatDuration(p.Least.Truncate(unit)), formatDuration(p.Most.Truncate(unit)+unit))
	}
	return b.String()
}

// Left estimates the remaining time from the mean rate so far. It serves GNU parallel's formats, which show a single
// figure. ok is false if there is no basis for an estimate.
func (p Progress) Left() (left time.Duration, ok bool) {
	if p.Total == 0 || p.Done == 0 || p.Done >= p.Total {
		return 0, false
	}
	each := float64(p.Elapsed) / float64(p.Done)
	return time.Duration(min(each*float64(p.Total-p.Done), float64(maxDuration))), true
}

// formatDuration formats d rounded to seconds, without trailing units that are zero.
func formatDuration(d time.Duration) string {
	s := d.Round(time.Second).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
