package absent

import (
	"errors"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

var errRefused = errors.New("connection refused")

// retry tries to reach an absent peer once a second, and returns how often it was dialled.
func retry(t *testing.T, throttle *Throttle, peer string, now *time.Time, duration time.Duration) (dials int) {
	for end := now.Add(duration); now.Before(end); *now = now.Add(time.Second) {
		if err := throttle.Skip(peer, *now); err == nil {
			dials++
			throttle.Record(peer, errRefused, *now)
		} else if !errors.Is(err, errRefused) {
			t.Fatalf("a skipped dial has the error %v", err)
		}
	}
	return dials
}

func TestOnlyALongOutageIsThrottled(t *testing.T) {
	var throttle Throttle
	now := time.Unix(0, 0)
	if dials := retry(t, &throttle, "a", &now, 5*time.Minute); dials != 300 {
		t.Errorf("%d of the first 300 retries were dialled", dials)
	}
	if dials := retry(t, &throttle, "a", &now, time.Hour); dials != 4 {
		t.Errorf("%d retries were dialled in an hour, want 4", dials)
	}
	if dials := retry(t, &throttle, "b", &now, 10*time.Second); dials != 10 {
		t.Errorf("%d of 10 retries of another peer were dialled", dials)
	}
	throttle.Record("a", nil, now)
	if dials := retry(t, &throttle, "a", &now, 10*time.Second); dials != 10 {
		t.Errorf("%d of 10 retries were dialled after a success", dials)
	}
}

func TestAnOutageEndsWithItsRetries(t *testing.T) {
	var throttle Throttle
	now := time.Unix(0, 0)
	retry(t, &throttle, "a", &now, time.Hour)
	now = now.Add(time.Hour)
	if dials := retry(t, &throttle, "b", &now, time.Second); dials != 1 || len(throttle.outages) != 1 {
		t.Errorf("%d dials, and %d outages are remembered; want 1 and 1", dials, len(throttle.outages))
	}
}
