package node_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/node"
)

// alone starts a standalone node. With Listen and Join in its Config, it would be a member of a cluster.
func alone(ctx context.Context) *node.Node {
	n, err := node.Start(ctx, node.Config{Workers: 2})
	if err != nil {
		panic(err)
	}
	return n
}

// These are the errors that callers want to match: a variable, and a type with fields.
var errSoldOut = errors.New("sold out")

type quotaError struct{ Limit int }

func (e *quotaError) Error() string { return fmt.Sprintf("more than %d at once", e.Limit) }

var order = node.Define("example/order", func(_ context.Context, n int) (string, error) {
	switch {
	case n > 100:
		return "", &quotaError{Limit: 100}
	case n > 10:
		return "", fmt.Errorf("%d pieces: %w", n, errSoldOut)
	}
	return "on its way", nil
}, node.Version(1), node.Types(errSoldOut, (*quotaError)(nil)))

// errors.Is and errors.As find the errors that were registered with Types, wherever the function ran.
func ExampleTypes() {
	ctx := context.Background()
	n := alone(ctx)
	defer n.Drain(ctx)

	_, err := order.Call(ctx, n, 11)
	fmt.Println(errors.Is(err, errSoldOut))

	_, err = order.Call(ctx, n, 101)
	var quota *quotaError
	fmt.Println(errors.As(err, &quota), quota.Limit)
	// Output:
	// true
	// true 100
}

var tries atomic.Int32

// fetch fails twice, like a service that has just been started. A missing name is a permanent error.
var fetch = node.Define("example/fetch", func(_ context.Context, name string) (string, error) {
	if name == "" {
		return "", node.Permanent(fs.ErrNotExist)
	}
	if tries.Add(1) < 3 {
		return "", errors.New("the service is not there yet")
	}
	return "contents of " + name, nil
}, node.Version(1), node.With(node.Retries(5), node.Backoff(10*time.Millisecond, time.Minute)))

// Retries repeats a call after an error or a panic, unless the error is Permanent. With sets the options for all calls
// of a function.
func ExampleBackoff() {
	ctx := context.Background()
	n := alone(ctx)
	defer n.Drain(ctx)

	fmt.Println(fetch.Call(ctx, n, "a.txt"))
	fmt.Println(tries.Load(), "attempts")

	_, err := fetch.Call(ctx, n, "")
	fmt.Println(errors.Is(err, fs.ErrNotExist))
	// Output:
	// contents of a.txt <nil>
	// 3 attempts
	// true
}

// A Reading shows which kinds of fields can be sent to other nodes. Unexported fields are sent too.
type Reading struct {
	Sensor  string
	At      time.Time // keeps its time zone
	Values  map[string][]float64
	Last    *Reading // a copy, or nil
	Err     error    // keeps its text; errors.Is finds standard errors and those in node.Types
	Extra   any      // a basic type, a type in the argument or result, or one in node.Types
	File    *os.File `msgpack:"-"` // not sent
	quality int
}

type celsius float64

var check = node.Define("example/check", func(_ context.Context, r Reading) (Reading, error) {
	r.quality++
	return r, nil
}, node.Version(1), node.Types(celsius(0)))

func ExampleDefine() {
	ctx := context.Background()
	// A call that stays on its node is encoded only with EncodeAlways. Set it in tests, as package nodetest does.
	n, err := node.Start(ctx, node.Config{Workers: 1, EncodeAlways: true})
	if err != nil {
		panic(err)
	}
	defer n.Drain(ctx)

	r, err := check.Call(ctx, n, Reading{Sensor: "roof", Values: map[string][]float64{"t": {20.5}}, Last: &Reading{Sensor: "roof"}, Err: fs.ErrClosed, Extra: celsius(3), quality: 1})
	fmt.Println(r.Sensor, r.Values, r.Last.Sensor, errors.Is(r.Err, fs.ErrClosed), r.Extra == any(celsius(3)), r.quality, err)
	// Output: roof map[t:[20.5]] roof true true 2 <nil>
}
