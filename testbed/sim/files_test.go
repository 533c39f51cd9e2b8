package sim

import (
	"testing"
	"time"
)

// TestWorkGoesWhereItsFilesAre: three jobs one after the other read the same files. A home that knows which nodes have them sends fewer bytes than one that does
// not, and is ready sooner.
func TestWorkGoesWhereItsFilesAre(t *testing.T) {
	skipInQuickRun(t)
	t.Parallel()
	var sent [2]int64
	var took [2]time.Duration
	for k, blind := range []bool{true, false} {
		s := atScale(20)
		s.checkInvariants = true
		p := newScaleWorld(s)
		f := newInputFiles(400, 20<<20, blind)
		var loads []*workload
		for n := range 3 {
			l := p.addBag("job", 7, settled+time.Duration(n)*2*time.Minute, 400, 4*time.Second, 0.5)
			l.files = f
			loads = append(loads, l)
		}
		p.run(time.Hour)
		if p.violation != "" || p.uncommitted > 0 {
			t.Fatalf("%s; %d tasks are left", p.violation, p.uncommitted)
		}
		sent[k] = f.bytesSent
		for _, l := range loads {
			took[k] += l.finishedAt - l.submittedAt
			t.Logf("blind %v: a job took %v", blind, (l.finishedAt - l.submittedAt).Round(time.Millisecond))
		}
		t.Logf("blind %v: %d MB sent, %v", blind, f.bytesSent>>20, took[k].Round(time.Millisecond))
	}
	if sent[1]*3 > sent[0]*2 || took[1] > took[0] {
		t.Errorf("with knowledge of files %d MB in %v, without %d MB in %v", sent[1]>>20, took[1], sent[0]>>20, took[0])
	}
}
