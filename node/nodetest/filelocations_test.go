package nodetest_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

var readAndRest = node.Define("files/where", func(ctx context.Context, f node.File) (string, error) {
	_, err := read(ctx, f)
	time.Sleep(time.Second)
	return node.Here(ctx).ID(), err
}, node.Version(1))

// TestCallsGoToTheNodesThatHaveTheirFiles runs in virtual time. The first round spreads the files over two peers.
func TestCallsGoToTheNodesThatHaveTheirFiles(t *testing.T) {
	// Without the table, 12 calls move. With it, a few of the first and last calls may.
	const most = 8
	for _, form := range []string{"MapSlice", "Map"} {
		round := func(t *testing.T) {
			c := nodetest.Start(t, 3, nodetest.Workers(1))
			home, peers := c.Node(0), []string{c.Node(1).ID(), c.Node(2).ID()}
			var files []node.File
			for i := range 24 {
				files = append(files, newFile(t, home, "part", strings.Repeat(fmt.Sprint(i, " "), 100_000)))
				if _, err := readAndRest.Call(t.Context(), home, files[i], node.At(peers[i/12])); err != nil {
					t.Fatal(err)
				}
			}
			var ranOn []string
			if form == "MapSlice" {
				ranOn, _ = readAndRest.MapSlice(t.Context(), home, files, node.Avoid(home.ID()))
			} else {
				for o := range readAndRest.Map(t.Context(), home, slices.Values(files), node.Avoid(home.ID())) {
					ranOn = append(ranOn, o.Value)
				}
			}
			numMoved := 0
			for i, id := range ranOn {
				if id == peers[1-i/12] {
					numMoved++
				}
			}
			if len(ranOn) != len(files) || numMoved > most {
				t.Errorf("%s: %d of %d calls ran on the peer that lacked their file", form, numMoved, len(ranOn))
			}
		}
		t.Run(form, func(t *testing.T) { synctest.Test(t, round) })
	}
}
