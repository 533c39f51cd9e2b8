package lag

import (
	"testing"
	"time"
)

func TestPatienceFollowsDelaysAndFades(t *testing.T) {
	var m Meter
	start := time.Unix(1000, 0)
	check := func(what string, after, want time.Duration) {
		t.Helper()
		if got := m.Patience(start.Add(after)); got != want {
			t.Errorf("%s: patience %v, want %v", what, got, want)
		}
	}
	m.TimerFired(start, start.Add(-healthyDelayThreshold/2))
	check("a harmless delay", 0, 0)
	m.TimerFired(start, start.Add(-time.Second))
	m.TimerFired(start, start.Add(-time.Second/2))
	check("the longest delay counts", 0, 4*time.Second)
	check("after one half-life", halfLife, 2*time.Second)
	check("after four", 4*halfLife, 0)
	m.AnswerWasLate(start, time.Minute)
	check("one peer that was frozen", 0, cpuWaitsPerRoundTrip*maxAnswerDelay)
	m.TimerFired(start, start.Add(-8*time.Hour))
	check("a machine that has slept", 0, cpuWaitsPerRoundTrip*maxTimerDelay)
	check("half a minute later", 30*time.Second, 0)
}
