package router

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

const ms = time.Millisecond

// threeRacks returns a router for the racks r1 and r2 in one zone, and r3 in another. Its link between the zones
// carries a byte in a microsecond.
func threeRacks() *Router {
	return New([]Rack{
		{"r1", "z1", netip.MustParsePrefix("10.77.1.1/24")},
		{"r2", "z1", netip.MustParsePrefix("10.77.2.1/24")},
		{"r3", "z2", netip.MustParsePrefix("10.77.3.1/24")},
	}, Link{RTT: 2 * ms}, Link{RTT: 30 * ms, Mbit: 8})
}

// packet returns an IPv4 packet of 1,000 bytes between the networks with the given numbers.
func packet(from, to byte) []byte {
	p := make([]byte, 1000)
	p[0] = 0x45
	copy(p[12:], []byte{10, 77, from, 11, 10, 77, to, 11})
	return p
}

// travelTimes sends packets at the time start, and returns how long each of those that arrive has taken.
func travelTimes(r *Router, start time.Duration, packets ...[]byte) (times []time.Duration) {
	for _, p := range packets {
		r.put(start, p)
	}
	for now := start; now < start+time.Second; {
		arrived, wait := r.take(now)
		for range arrived {
			times = append(times, now-start)
		}
		now += wait
	}
	return times
}

// TestPacketsCrossOneLink: a packet takes half the round trip of its link, the racks of a zone share the link to
// another zone, and nothing else is forwarded.
func TestPacketsCrossOneLink(t *testing.T) {
	for name, c := range map[string]struct {
		packets              [][]byte
		want                 []time.Duration
		rackBytes, zoneBytes int64
	}{
		"between racks":         {[][]byte{packet(1, 2)}, []time.Duration{ms}, 1000, 0},
		"both directions":       {[][]byte{packet(1, 3), packet(3, 1)}, []time.Duration{16 * ms, 16 * ms}, 0, 2000},
		"two racks to one zone": {[][]byte{packet(1, 3), packet(2, 3)}, []time.Duration{16 * ms, 17 * ms}, 0, 2000},
		"out of the testbed":    {[][]byte{packet(1, 9), packet(9, 1), packet(1, 2)[:19], nil}, nil, 0, 0},
	} {
		r := threeRacks()
		got := travelTimes(r, 0, c.packets...)
		if state := r.apply(Change{}); !slices.Equal(got, c.want) || state.RackBytes != c.rackBytes || state.ZoneBytes != c.zoneBytes {
			t.Errorf("%s: the packets took %v, want %v; the state is %+v", name, got, c.want, state)
		}
	}
}

// TestChangesApplyToLinksInUse, and a change with an error has no effect.
func TestChangesApplyToLinksInUse(t *testing.T) {
	r := threeRacks()
	for i, step := range []struct {
		change Change
		want   []time.Duration
	}{
		{Change{}, []time.Duration{ms, 16 * ms, 16 * ms}},
		{Change{ZoneLink: "rtt=80ms"}, []time.Duration{ms, 41 * ms, 41 * ms}},
		{Change{RackLink: "rtt=8ms", ZoneLink: "rtt=soon", Cut: []string{"r1"}}, []time.Duration{ms, 41 * ms, 41 * ms}},
		{Change{Cut: []string{"r3"}}, []time.Duration{ms}},
		{Change{Cut: []string{"r2"}}, nil},
		{Change{Heal: []string{"r3"}}, []time.Duration{41 * ms, 41 * ms}},
		{Change{Heal: []string{"r2"}, ZoneLink: "loss=100%"}, []time.Duration{ms}},
	} {
		state := r.apply(step.change)
		if got := travelTimes(r, time.Duration(i)*time.Minute, packet(1, 2), packet(1, 3), packet(3, 1)); !slices.Equal(got, step.want) {
			t.Errorf("after %+v: the packets took %v, want %v; the state is %+v", step.change, got, step.want, state)
		}
	}
}

var wrongLinks = []string{"30ms", "rtt=30", "rtt=-1ms", "rtt=1h", "rate=50", "rate=50MB", "rate=NaNmbit", "rate=1e-9mbit", "loss=0.5", "loss=101%", "jitter=1ms"}

// TestWrongLinksAreRefused with an error that quotes the property.
func TestWrongLinksAreRefused(t *testing.T) {
	for _, text := range wrongLinks {
		if err := new(Link).Set("rtt=1ms," + text); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// FuzzLink: a link that is accepted has a valid shape, and is read back from its own text.
func FuzzLink(f *testing.F) {
	for _, text := range append(wrongLinks, "rtt=30ms,rate=0.5Mbit,loss=1.5%", "rate=0", "") {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var link, again Link
		if link.Set(text) != nil {
			return
		}
		if err := link.shape().Check(); err != nil {
			t.Error(err)
		}
		if err := again.Set(link.String()); err != nil || again != link {
			t.Errorf("%v is read back as %v, %v", link, again, err)
		}
	})
}
