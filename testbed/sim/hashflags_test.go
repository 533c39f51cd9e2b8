package sim

import (
	"flag"
	"log"
	"os"
	"reflect"
	"testing"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

var (
	flagHashes = flag.String("hashes", "", "write a hash of the steps of each simulated world to this file")
	flagSteps  = flag.String("steps", "", "print the steps of the world that has this name in the file of -hashes, such as faults/7")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *flagHashes != "" || *flagSteps != "" {
		stepHashes = &hashCollector{printedWorld: *flagSteps, output: os.Stdout}
		newStepper = stepHashes.newWorld
	}
	steady.ComputingTests(m).Run()
	if *flagHashes != "" {
		if err := os.WriteFile(*flagHashes, []byte(stepHashes.String()), 0o666); err != nil {
			log.Fatal(err)
		}
	}
}

func TestStepsAreDescribedByContent(t *testing.T) {
	var spans core.Spans[core.Note]
	spans.Set(core.Span{Lo: 1, Hi: 3}, core.Note{Fails: 2})
	for want, value := range map[string]any{
		`Frame{Msg:Withdraw{N:4,},Seq:1,}`:                core.Frame{Seq: 1, Msg: core.Withdraw{N: 4}},
		`Where{Dir:Dir{Path:"/work",},}`:                  core.Where{Dir: &core.Dir{Path: "/work"}},
		`Spans{[{Span:{Hi:3,Lo:1,},Value:{Fails:2,},},]}`: spans,
	} {
		if got := string(appendTypedValue(nil, reflect.ValueOf(value))); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
