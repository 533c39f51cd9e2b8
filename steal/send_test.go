package steal_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A remoteHome has no bodies at hand, like the home of a "filch run", and takes some time to get them.
type remoteHome struct {
	*process
	delay time.Duration
}

func (*remoteHome) Body(b []byte, _ core.JobID, _ uint64) ([]byte, error) {
	return b, errors.New("not at hand")
}

func (h *remoteHome) Bodies(j core.JobID, s core.Span, most int) ([][]byte, error) {
	time.Sleep(h.delay)
	return h.process.Bodies(j, s, most)
}

// TestAGrantWaitsBrieflyForItsBodies checks that a thief fetches bodies only if they come late or do not fit in front of
// the grant, and that it runs the right tasks in every case.
func TestAGrantWaitsBrieflyForItsBodies(t *testing.T) {
	for _, c := range []struct {
		name    string
		delay   time.Duration
		size    int // of a body
		fetches bool
	}{
		{"prompt", time.Millisecond, 10, false},
		{"late", 200 * time.Millisecond, 10, true},
		{"large", time.Millisecond, 40 << 10, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const tasks = 30
				net, remote := newMemNet(), &remoteHome{delay: c.delay}
				home := startWith(t, net.Port("home"), "home", 0, func(config *steal.Config) {
					remote.process, config.Home = config.Home.(*process), remote
				})
				home.body = func(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, c.size) }
				thief := start(t, net, "thief", 2)
				meet(home, thief)
				home.expect(home.submit(core.Terms{}, tasks), tasks)
				if n := thief.d.Stats().Fetches; n > 0 != c.fetches {
					t.Errorf("the thief sent %d fetches; want any: %v", n, c.fetches)
				}
			})
		})
	}
}
