package speedfile

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/steal/speed"
)

var board = speed.Record{Program: "exec xz \"ä\"\n", Node: "board", Estimate: speed.Estimate{Log: -1.6, Variance: 0.01, Measured: true}, Work: 6}

// TestSpeedsSurviveARestart saves a record while the node runs and another as it stops. The next process has another
// clock.
func TestSpeedsSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		f := In(dir, func() time.Duration { return time.Since(start) })
		ctx, stop := context.WithCancel(t.Context())
		go f.Run(ctx, func(err error) { t.Error(err) })
		f.Changed([]speed.Record{board})
		time.Sleep(2 * saveDelay) // virtual time
		if got := f.Load(); !slices.Equal(got, []speed.Record{board}) {
			t.Errorf("the running node has saved %+v", got)
		}
		laptop := board
		laptop.Node = "laptop"
		f.Changed([]speed.Record{board, laptop})
		stop()
		synctest.Wait()

		next := In(dir, func() time.Duration { return time.Hour })
		if got := next.Load(); len(got) != 2 || got[1].Node != "laptop" || got[1].At != time.Hour-2*saveDelay {
			t.Errorf("the next process loads %+v", got)
		}
		time.Sleep(speed.RecordTTL)
		if got := next.Load(); got != nil {
			t.Errorf("expired records are loaded: %+v", got)
		}
	})
}

func TestADamagedLineIsSkipped(t *testing.T) {
	dir := t.TempDir()
	f := In(dir, func() time.Duration { return 0 })
	if err := f.Save([]speed.Record{board}); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(filepath.Join(dir, Name))
	if err := os.WriteFile(filepath.Join(dir, Name), slices.Concat([]byte("\x00\x00\n{}\n"), text, text[:20]), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := f.Load(); len(got) != 1 || got[0].Program != board.Program {
		t.Errorf("Load returns %+v", got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"program":"xz","node":"a","log_speed":-1.6,"variance":0.01,"measured":true,"seconds":6,"time":"2030-01-01T00:00:00Z"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, r := range parse(text, time.Unix(1800000000, 0), time.Hour) {
			if !r.IsValid() || r.At > time.Hour || r.At <= time.Hour-speed.RecordTTL {
				t.Errorf("parse accepts %+v", r)
			}
		}
	})
}
