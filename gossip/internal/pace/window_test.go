package pace

import (
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestTheWindowFillsTheLinkButNotItsBuffers sends as fast as the window allows over links with unlimited buffers.
func TestTheWindowFillsTheLinkButNotItsBuffers(t *testing.T) {
	for _, link := range []struct {
		name    string
		megabit float64
		rtt     time.Duration
	}{
		{"home uplink", 2, 40 * time.Millisecond},
		{"Wi-Fi", 50, 5 * time.Millisecond},
		{"another continent", 50, 150 * time.Millisecond},
		{"Ethernet", 1000, 200 * time.Microsecond},
	} {
		const duration = 30 * time.Second
		chunkTime := time.Duration(maxChunk * 8 / link.megabit * float64(time.Microsecond))
		w := window{size: minWindow}
		var now, linkFreeAt time.Time
		var echoes []time.Time
		var busy, longestWait time.Duration
		for now.Sub(time.Time{}) < duration {
			for w.unconfirmed < w.size {
				if linkFreeAt.Before(now) {
					linkFreeAt = now
				}
				if w.add(maxChunk, now) {
					echoes = append(echoes, linkFreeAt.Add(link.rtt))
				}
				linkFreeAt = linkFreeAt.Add(chunkTime)
				busy, longestWait = busy+chunkTime, max(longestWait, linkFreeAt.Sub(now))
			}
			now, echoes = echoes[0], echoes[1:]
			w.confirm(now)
		}
		if busy < duration*9/10 || longestWait > 450*time.Millisecond {
			t.Errorf("%s: the link was busy for %v of %v, and data waited for up to %v", link.name, busy, duration, longestWait)
		}
	}
}

func TestAnEchoWithoutAMarkerIsIgnored(t *testing.T) {
	w := window{size: minWindow}
	w.add(100, time.Time{})
	w.confirm(time.Time{})
	if w.unconfirmed != 100 || w.size != minWindow {
		t.Errorf("%+v", w)
	}
}
