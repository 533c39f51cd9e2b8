package task

import (
	"testing"
	"time"
)

func TestParseRate(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"5/s": 200 * time.Millisecond, "100/m": 600 * time.Millisecond, "10/h": 6 * time.Minute, "0.5/s": 2 * time.Second, "1000000/s": time.Microsecond,
		"": 0, "5": 0, "/s": 0, "0/s": 0, "-1/s": 0, "5/d": 0, "5/s/s": 0, "1e3/s": 0, "NaN/s": 0, "Inf/s": 0, "0x10/s": 0, "2000000/s": 0, "0.0000001/h": 0, " 5/s": 0,
	} {
		if got, err := ParseRate(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: %v, %v, want %v", text, got, err, want)
		}
	}
}

func FuzzParseRate(f *testing.F) {
	f.Add("5/s")
	f.Add("0.25/h")
	f.Fuzz(func(t *testing.T, text string) {
		if every, err := ParseRate(text); err == nil && (every < time.Microsecond || every > maxStartInterval) {
			t.Errorf("%q: %v", text, every)
		}
	})
}

// TestWhereTasksMayRun is the table of the one judge: what a job asks for, what is known of a node, and what bars the
// way.
func TestWhereTasksMayRun(t *testing.T) {
	site := Site[string]{ID: "a", Kinds: []Kind{KindProc}, Labels: []string{"rack=r1", "battery=yes"}, Cores: 4,
		Memory: 1 << 30, Has: []Supply{{Name: "licence", Amount: Count(2)}}}
	home, kept, silent, wasm := site, site, site, site
	home.Home, home.Kinds = true, nil
	wasm.Kinds = []Kind{KindWasm}
	kept.Labels = []string{"!gpu=yes", "gpu=yes"}
	silent.Labels, silent.Cores, silent.Memory = nil, 0, 0
	needs := func(list ...string) *Resources {
		r, err := ParseResources(list)
		if err != nil {
			t.Fatal(err)
		}
		return &r
	}
	for _, test := range []struct {
		what  string
		at    Site[string]
		asked Bounds[string]
		bar   Bar
		of    string
	}{
		{"anywhere", site, Bounds[string]{}, "", ""},
		{"named", site, Bounds[string]{On: []string{"b", "a"}}, "", ""},
		{"others are named", home, Bounds[string]{On: []string{"b"}}, BarOn, ""},
		{"avoided", home, Bounds[string]{Avoid: []string{"b", "a"}}, BarAvoid, ""},
		{"another one is avoided", site, Bounds[string]{Avoid: []string{"b"}}, "", ""},
		{"a label is avoided", site, Bounds[string]{Avoid: []string{"b", "battery=yes"}}, BarAvoid, "battery=yes"},
		{"another value is avoided", site, Bounds[string]{Avoid: []string{"battery=no"}}, "", ""},
		{"it stays at home", site, Bounds[string]{Local: true}, BarLocal, ""},
		{"it stays at home, which this is", home, Bounds[string]{Local: true}, "", ""},
		{"a kind that it does not run", site, Bounds[string]{Kind: KindFunc}, BarKind, ""},
		{"its home runs it", home, Bounds[string]{Kind: KindFunc}, "", ""},
		{"labels", site, Bounds[string]{Require: []string{"rack=r1", "battery=yes"}}, "", ""},
		{"one label of two", site, Bounds[string]{Require: []string{"rack=r1", "gpu=yes"}}, BarLabel, "gpu=yes"},
		{"a label that is preferred, for now", site, Bounds[string]{Prefer: []string{"gpu=yes"}}, BarLabel, "gpu=yes"},
		{"memory", site, Bounds[string]{Needs: needs("mem=2G")}, BarMemory, ""},
		{"cores", site, Bounds[string]{Needs: needs("cores=5")}, BarCores, ""},
		{"all cores", site, Bounds[string]{Needs: needs("cores=4")}, "", ""},
		{"a resource", site, Bounds[string]{Needs: needs("licence=3")}, BarNamed, "licence"},
		{"a resource of the cluster, which one node counts", site, Bounds[string]{Needs: needs("cluster:licence=3")},
			"", ""},
		{"it has not said what it has", silent, Bounds[string]{Needs: needs("cores=5", "mem=2G")}, "", ""},
		{"kept for others", kept, Bounds[string]{}, BarKept, "gpu=yes"},
		{"kept for it", kept, Bounds[string]{Require: []string{"gpu=yes"}}, "", ""},
		{"to require its label would not help", kept, Bounds[string]{Needs: needs("cores=5")}, BarCores, ""},
		{"WebAssembly, where any command runs but that", site, Bounds[string]{Require: []string{WebAssembly}}, BarKind, ""},
		{"WebAssembly on a node that takes nothing else", wasm, Bounds[string]{Require: []string{WebAssembly}}, "", ""},
		{"the same in a folder that both have", wasm, Bounds[string]{Require: []string{WebAssembly}, Shares: true}, BarKind, ""},
		{"another command there", wasm, Bounds[string]{}, BarKind, ""},
		{"WebAssembly at home, whatever that accepts", home, Bounds[string]{Require: []string{WebAssembly}}, "", ""},
		{"two bars: what the job says comes first", kept, Bounds[string]{Kind: KindFunc, On: []string{"b"}}, BarOn, ""},
	} {
		if test.asked.Kind == "" {
			test.asked.Kind = KindProc
		}
		if test.asked.Needs == nil {
			test.asked.Needs = new(Resources)
		}
		if why, of := test.asked.Bar(&test.at); why != test.bar || of != test.of {
			t.Errorf("%s: %q, %q; want %q, %q", test.what, why, of, test.bar, test.of)
		}
	}
	kept.Home = true
	if why, _ := (&Bounds[string]{Kind: KindFunc, Needs: new(Resources)}).Bar(&kept); why != "" {
		t.Errorf("a program's own functions do not run in it: %s", why)
	}
	if why := new(Bounds[string]).Why(&Site[string]{Home: true, Labels: kept.Labels}); why != "the node is reserved for jobs that require gpu=yes" {
		t.Error(why)
	}
}

func TestWhatBelongsToTheClusterIsAnAmount(t *testing.T) {
	for text, good := range map[string]bool{"cluster:licence=3": true, "cluster:x=0.5": true, "cluster:=1": false, "cluster:gpu=1": false, "cluster:cpus=1": false, "cluster:x=0-1": false, "cluster:cluster:x=1": false} {
		s, err := ParseSupply(text)
		if (err == nil) != good || good && s.String() != text {
			t.Errorf("%s: %v, %v", text, s, err)
		}
	}
	r, err := ParseResources([]string{"licence=1", "cluster:licence=2"})
	if all := r.ClusterWide(); err != nil || len(all) != 1 || all[0].Amount != Count(2) || r.Lacking([]Supply{{Name: "licence", Amount: One}}) != "" {
		t.Errorf("%v, %v", all, err)
	}
}
