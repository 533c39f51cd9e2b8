//go:build system && nightly

package nodetest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// makeMany returns so many small files.
var makeMany = node.Define("files/many", func(ctx context.Context, n int) (all []node.File, err error) {
	for i := range n {
		f, err := node.Here(ctx).NewFile("small", strings.NewReader(fmt.Sprint(i)))
		if err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	return all, nil
}, node.Version(1))

// TestManyResultFilesComeTogether: not each after a way there and back of its own.
func TestManyResultFilesComeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, 2)
		c.Latency(20 * time.Millisecond)
		const n = 300
		begun := time.Now()
		all, err := makeMany.Call(t.Context(), c.Node(0), n, node.At(c.Node(1).ID()))
		took := time.Since(begun)
		if err != nil || len(all) != n || took > n*20*time.Millisecond/4 {
			t.Errorf("%d files after %v, %v", len(all), took, err)
		}
	})
}
