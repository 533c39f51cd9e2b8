package main

import (
	"testing"
	"time"
)

var afterMidnight = time.Date(2026, 3, 1, 0, 30, 0, 0, time.FixedZone("east", 3600))

func TestTimesOfThePast(t *testing.T) {
	for text, want := range map[string]string{
		"1h": "2026-02-28 23:30:00", "1d": "2026-02-28 00:30:00", "00:15": "2026-03-01 00:15:00", "03:15:20": "2026-02-28 03:15:20",
		"2026-02-01": "2026-02-01 00:00:00", "2026-02-28 03:15": "2026-02-28 03:15:00", "2026-03-02": "", "-1h": "", "yesterday": "", "25:00": "", "": "",
	} {
		if at, err := parsePastTime(text, afterMidnight); (err != nil) != (want == "") || err == nil && at.Format(time.DateTime) != want {
			t.Errorf("%q: %v, %v, want %q", text, at, err, want)
		}
	}
	for month, want := range map[string]string{"2026-01": "2026-01-31", "2025-12": "", "2026-02": "2026-02-28", "2026-03": "", "3": ""} { // March has not begun in UTC
		if _, last, err := monthBounds(month, afterMidnight); (err != nil) != (want == "") || err == nil && last.UTC().Format(time.DateOnly) != want {
			t.Errorf("%q ends %v, %v, want %q", month, last, err, want)
		}
	}
}

// TestAPeriodMayEndLaterToday: a time of day after --until does not stand for yesterday if the period is still going on.
func TestAPeriodMayEndLaterToday(t *testing.T) {
	for _, c := range []struct {
		since, until string
		accepted     bool
	}{{"00:00", "01:00", true}, {"23:00", "01:00", true}, {"00:20", "00:10", false}, {"00:00", "2026-02-28 01:00", false}, {"1h", "23h", false}} {
		var p periodFlags
		for flag, text := range map[*pastTime]string{&p.since: c.since, &p.until: c.until} {
			if err := flag.Set(text); err != nil {
				t.Fatal(err)
			}
			flag.Time, _ = parsePastTime(text, afterMidnight) // Set reads the real clock
		}
		if from, to, err := p.bounds(); (err == nil) != c.accepted || err == nil && (!from.Equal(p.since.Time) || !to.IsZero()) {
			t.Errorf("--since %s --until %s: from %v to %v, %v", c.since, c.until, from, to, err)
		}
	}
}

// FuzzParsePast: a time that is accepted has come, and is not the zero time, which stands for no flag.
func FuzzParsePast(f *testing.F) {
	for _, seed := range []string{"1h30m", "23:59", "2026-02-28T03:15", "0001-01-01T00:00:00Z"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := parsePastTime(text, afterMidnight); err == nil && (at.IsZero() || at.After(afterMidnight)) {
			t.Errorf("%q is %v", text, at)
		}
	})
}
