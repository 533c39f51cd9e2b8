package host

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// Callers share searches, and an outage lasts only while searches keep failing.
func TestFailedSearchesForARelayAddUpToAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &relaySearches{retryDelay: 5 * time.Second}
		defer r.close()
		searches := 0
		fail := func() error {
			searches++
			return errors.New("no relay")
		}
		for range 21 {
			<-r.start("far", fail).done
			time.Sleep(time.Second)
		}
		if length, err := r.outage("far", time.Now()); searches != 5 || length != 20*time.Second || err == nil {
			t.Errorf("%d searches make an outage of %v: %v", searches, length, err)
		}
		time.Sleep(r.retryDelay + maxSearchGap)
		<-r.start("far", fail).done
		if length, _ := r.outage("far", time.Now()); length != 0 {
			t.Errorf("after a pause, the outage has lasted %v", length)
		}
		time.Sleep(r.retryDelay)
		<-r.start("far", func() error { return nil }).done
		if _, err := r.outage("far", time.Now()); err != nil {
			t.Errorf("after a success, the outage remains: %v", err)
		}
	})
}
