package main

import (
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
)

// This file renders single values for tables. A colour only repeats what the text says, so that a table without colours lacks nothing.

// A tint is the parameter of a terminal's "select graphic rendition". The eight basic colours follow the terminal's theme.
type tint string

const (
	bold     tint = "1"
	faint    tint = "2"
	inverted tint = "7"
	red      tint = "31"
	green    tint = "32"
	yellow   tint = "33"
	cyan     tint = "36"
)

func (t tint) on(text string) string {
	if t == "" || text == "" {
		return text
	}
	return "\x1b[" + string(t) + "m" + text + "\x1b[m"
}

// wantsColour reports whether a terminal gets colours: see https://no-color.org.
func wantsColour() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// stateTints are for the states of jobs, tasks and nodes.
var stateTints = map[string]tint{
	control.JobFailed: red, control.JobLost: red, control.JobStuck: red, control.JobCutOff: red,
	control.JobPaused: yellow, control.JobCancelled: yellow, control.StateSuspect: yellow,
	control.JobRunning: cyan, control.JobDone: green,
}

func stateCell(state string) cell { return cell{text: stateTints[state].on(dash(plain(state)))} }

func countCell(n int) cell { return cell{fmt.Sprint(n), float64(n)} }

func failedCell(n int) cell {
	c := countCell(n)
	if n > 0 {
		c.text = red.on(c.text)
	}
	return c
}

// nodeCell is for a node as the API names it. That is its ID if the cluster has forgotten the name; the end of the ID then stands for it, as it may in --on.
func nodeCell(name string) cell { return textCell(shortNode(name)) }

func shortNode(name string) string {
	const idLength, idStart, kept = 52, "12D3KooW", 8
	if len(name) == idLength && strings.HasPrefix(name, idStart) {
		return name[idLength-kept:]
	}
	return name
}

// bytesCell is for an amount of memory or disk; 0: not known.
func bytesCell(n int64) cell {
	if n <= 0 {
		return noValue
	}
	return cell{inUnits(n), float64(n)}
}

// inUnits renders bytes with two or three digits, in powers of 1024: 310M, 7.5G.
func inUnits(n int64) string {
	v, units := float64(n)/1024, "KMGTPE"
	for ; v >= 999.5; v /= 1024 {
		units = units[1:]
	}
	if v < 9.95 {
		return fmt.Sprintf("%.1f%c", v, units[0])
	}
	return fmt.Sprintf("%.0f%c", v, units[0])
}

// roughly renders a time in its two largest units: 45s, 5m21s, 1h49m, 7d8h.
func roughly(seconds float64) string {
	const minute, hour, day = 60, 3600, 86400
	s := int64(math.Round(min(max(seconds, 0), 999*day)))
	two := func(large int64, a string, small int64, b string) string {
		if s%large < small {
			return fmt.Sprintf("%d%s", s/large, a)
		}
		return fmt.Sprintf("%d%s%d%s", s/large, a, s%large/small, b)
	}
	switch {
	case s < minute:
		return fmt.Sprintf("%ds", s)
	case s < hour:
		return two(minute, "m", 1, "s")
	case s < day:
		return two(hour, "h", minute, "m")
	}
	return two(day, "d", hour, "h")
}

// roundly renders an estimate in one unit, with at most two digits: 45s, 12m, 1.8h, 7d.
func roundly(seconds float64) string {
	switch minutes, hours := seconds/60, seconds/3600; {
	case seconds < 90:
		return fmt.Sprintf("%.0fs", max(seconds, 0))
	case minutes < 90:
		return fmt.Sprintf("%.0fm", minutes)
	case hours < 9.95:
		return fmt.Sprintf("%.1fh", hours)
	case hours < 72:
		return fmt.Sprintf("%.0fh", hours)
	default:
		return fmt.Sprintf("%.0fd", min(hours/24, 999))
	}
}

// ageCell is for the time since a moment. The newest sorts first.
func ageCell(then, now time.Time) cell {
	seconds := now.Sub(then).Seconds()
	return cell{roughly(seconds), -seconds}
}

// gauge draws a share from 0 to 1. It is full only at 1, and empty only at 0.
func gauge(share float64, width int, t tint) string {
	filled := int(min(max(share, 0), 1) * float64(width))
	if share > 0 && width > 1 {
		filled = max(filled, 1)
	}
	return t.on(strings.Repeat("█", filled)) + faint.on(strings.Repeat("░", width-filled))
}

// Shares of a machine's memory or disk in use from which a figure is yellow, and red.
const (
	filling    = 0.8
	nearlyFull = 0.95
)

func fullnessTint(share float64) tint {
	switch {
	case share >= nearlyFull:
		return red
	case share >= filling:
		return yellow
	}
	return green
}

// percentCell is for a share from 0 to 1, behind a gauge of that width; 0: none.
func percentCell(share float64, width int, t tint) cell {
	if width == 0 {
		return cell{fmt.Sprintf("%.0f%%", 100*share), share}
	}
	return cell{fmt.Sprintf("%s %3.0f%%", gauge(share, width, t), 100*share), share}
}
