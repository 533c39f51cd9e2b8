package host

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/gossip/identity"
)

// The member logs one line for a joiner that tries again and again.
func TestRefusalsAreLoggedOncePerMinute(t *testing.T) {
	log := newLogbook()
	now := time.Now()
	clock := func() time.Time { return now }
	r := newRefusalLog(log.logger(), clock)
	at := addrOfText("127.0.0.1:1")
	for range 1000 {
		r.recordRefusal(WrongCluster, at, errors.New("x"))
		r.recordRefusal(Expired, at, errors.New("x"))
	}
	if n := len(log.with("")); n != 2 {
		t.Errorf("%d lines in one minute", n)
	}
	now = now.Add(refusalLogInterval)
	r.recordRefusal(WrongCluster, at, errors.New("x"))
	if lines := log.with("suppressed=999"); len(lines) != 1 {
		t.Errorf("logged:\n%s", strings.Join(log.with(""), ""))
	}
	now = now.Add(-24 * time.Hour) // the clock was corrected
	r.recordRefusal(WrongCluster, at, errors.New("x"))
	if n := len(log.with("")); n != 4 {
		t.Errorf("%d lines after the clock was set back", n)
	}
	if n := r.snapshot()[WrongCluster]; n != 1002 {
		t.Errorf("counted %d", n)
	}
}

// TestCertificateOnAForeignHostIsGoodForClocksThatAreBehind, as on filch's own host.
func TestCertificateOnAForeignHostIsGoodForClocksThatAreBehind(t *testing.T) {
	id, secret := identity.New(), identity.NewSecret()
	a := newStreamAdmitter(nil, id, secret, nil)
	defer a.close()
	c, err := identity.ParseCertificate(a.certificate())
	if err != nil {
		t.Fatal(err)
	}
	for _, off := range []time.Duration{-10 * 24 * time.Hour, 0, 10 * 24 * time.Hour} {
		if err := c.Verify(secret.Cluster(), id.ID(), time.Now().Add(off)); err != nil {
			t.Errorf("refused by a clock that is %v off: %v", off, err)
		}
	}
}
