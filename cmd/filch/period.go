package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A pastTime is the value of a flag that names a time in the past. The zero value means that the flag is not set.
type pastTime struct {
	time.Time
	isTimeOfDay bool // the flag named no day, as in 03:15
}

// String implements pflag.Value.
func (t *pastTime) String() string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.DateTime)
}

// Set implements pflag.Value.
func (t *pastTime) Set(text string) (err error) {
	t.Time, err = parsePastTime(text, time.Now())
	t.isTimeOfDay = strings.Contains(text, ":") && !strings.Contains(text, "-")
	return err
}

// Type implements pflag.Value.
func (*pastTime) Type() string { return "time" }

// parsePastTime parses a duration before now (90m), a time of day (03:15), or a date with an optional time. A time of
// day means its most recent occurrence. Times without a zone are in the time zone of now.
func parsePastTime(text string, now time.Time) (time.Time, error) {
	if ago, err := parallel.ParseDuration(text); err == nil {
		return now.Add(-ago).Round(0), nil
	}
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if clock, err := time.Parse(layout, text); err == nil {
			year, month, day := now.Date()
			at := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), 0, now.Location())
			if at.After(now) {
				at = at.AddDate(0, 0, -1)
			}
			return at, nil
		}
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, "2006-01-02T15:04", time.RFC3339} {
		switch at, err := time.ParseInLocation(layout, text, now.Location()); {
		case err != nil || at.IsZero():
		case at.After(now):
			return time.Time{}, errors.New("that time is in the future")
		default:
			return at, nil
		}
	}
	return time.Time{}, errors.New(`give a duration before now, such as 90m or 24h, or a time such as 03:15 or "2026-12-24 03:15"`)
}

// periodFlags holds the flags --at, --since and --until, which select a period of the last day.
type periodFlags struct{ at, since, until pastTime }

// atFlagMargin is how far the period of --at extends in each direction, since "an hour ago" is only approximate.
const atFlagMargin = 5 * time.Minute

func (p *periodFlags) register(c *cobra.Command) {
	c.Flags().Var(&p.at, "at",
		"include only the "+render.InWords(2*atFlagMargin)+" around `TIME`, such as 1h (ago), 03:15 or \"2026-12-24 03:15\"")
	c.Flags().Var(&p.since, "since",
		"include only the period after `TIME`, such as 1h (ago), 03:15 or \"2026-12-24 03:15\"")
	c.Flags().Var(&p.until, "until",
		"include only the period before `TIME`, such as 1h (ago), 03:15 or \"2026-12-24 03:15\"")
	c.MarkFlagsMutuallyExclusive("at", "since")
	c.MarkFlagsMutuallyExclusive("at", "until")
	cli.CompleteWords(c, map[string][]string{"at": nil, "since": nil, "until": nil})
}

// bounds returns the start and end of the selected period. A zero time means that there is no bound on that side.
func (p *periodFlags) bounds() (from, to time.Time, err error) {
	if !p.at.IsZero() {
		return p.at.Add(-atFlagMargin), p.at.Add(atFlagMargin), nil
	}
	if !p.until.IsZero() && p.until.Before(p.since.Time) {
		// At 03:30, the period from 03:00 until 04:00 has not ended yet. One of half a day or more is likelier a mistake.
		if p.until.isTimeOfDay && p.until.AddDate(0, 0, 1).Sub(p.since.Time) < 12*time.Hour {
			return p.since.Time, time.Time{}, nil
		}
		return from, to, fmt.Errorf("--until %v is before --since %v: swap them", &p.until, &p.since)
	}
	return p.since.Time, p.until.Time, nil
}
