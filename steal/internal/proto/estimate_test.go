package proto

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestEstimatesOfManyFunctions: functions with recent samples are known, however many there are.
func TestEstimatesOfManyFunctions(t *testing.T) {
	var e Estimator
	e.init()
	for k := range 5 * MaxEstimatedNames {
		e.RecordRunTime(fmt.Sprint("f", k), time.Second, 1)
		e.RecordRunTime("often", time.Minute, 1)
	}
	last := fmt.Sprint("f", 5*MaxEstimatedNames-1)
	if e.SampleCount("often") != 5*MaxEstimatedNames || e.SampleCount(last) != 1 || e.MeanRunTime(&Terms{Name: last}) != time.Second || e.SampleCount("f0") != 0 {
		t.Errorf("often %d, last %d, first %d samples", e.SampleCount("often"), e.SampleCount(last), e.SampleCount("f0"))
	}
	if n := len(e.current) + len(e.previous); n > 2*MaxEstimatedNames {
		t.Errorf("%d are remembered", n)
	}
}

func TestEstimatesFindMeanAndP90(t *testing.T) {
	var e Estimator
	e.init()
	for k := range 20000 {
		e.RecordRunTime("f", time.Duration(k*7919%1000)*time.Millisecond, 1)
	}
	s := e.current["f"]
	if s.mean < 300*time.Millisecond || s.mean > 700*time.Millisecond {
		t.Errorf("mean %v of times evenly between 0 and 1 s", s.mean)
	}
	if s.P90 < 750*time.Millisecond || s.P90 > time.Second+100*time.Millisecond {
		t.Errorf("p90 %v of times evenly between 0 and 1 s", s.P90)
	}
	if d := e.MeanRunTime(&Terms{Name: "g", Estimate: time.Minute}); d != time.Minute {
		t.Errorf("home's estimate is not taken: %v", d)
	}
}
