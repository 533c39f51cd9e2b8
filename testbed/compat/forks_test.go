package compat

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/filchsched/filch/exec"
)

// These are the parts of package exec that programs of others may use, beside package fork. Both are also compared with
// those of releases (api.go). A line that does not compile any more breaks such a program; new lines may come.
var (
	_ = exec.Config{Workers: 2, Slice: time.Millisecond, Log: nil}
	_ = exec.JobConfig{Name: "", Tenant: "", Nice: 0, MaxWorkers: 0, MaxQueued: 0}

	_ func(exec.Config) (*exec.Engine, error)               = exec.New
	_ func(*exec.Engine, exec.JobConfig) (*exec.Job, error) = (*exec.Engine).NewJob
	_ func(*exec.Engine, string, int) error                 = (*exec.Engine).SetTenant
	_ func(*exec.Engine, int) error                         = (*exec.Engine).Resize
	_ func(*exec.Engine) error                              = (*exec.Engine).Close
	_ func(*exec.Engine, context.Context) error             = (*exec.Engine).CloseWithin

	_ func(*exec.Job, context.Context) error = (*exec.Job).Wait
	_ func(*exec.Job) <-chan struct{}        = (*exec.Job).Done
	_ func(*exec.Job) context.Context        = (*exec.Job).Context
	_ func(*exec.Job, error)                 = (*exec.Job).Cancel
	_ func(*exec.Job)                        = (*exec.Job).Close

	_ func(func(*exec.Ctx, string) int) *exec.Fn[string, int]                      = exec.Define[string, int]
	_ func(*exec.Fn[string, int], context.Context, *exec.Job, string) (int, error) = (*exec.Fn[string, int]).Call
	_ func(*exec.Fn[string, int], *exec.Ctx, string) *exec.Child[string, int]      = (*exec.Fn[string, int]).Spawn
	_ func(*exec.Child[string, int], *exec.Ctx) int                                = (*exec.Child[string, int]).Join
	_ func(*exec.Job, func(*exec.Ctx, string)) *exec.Bag[string]                   = exec.NewBag[string]
	_ func(*exec.Bag[string], context.Context, string) error                       = (*exec.Bag[string]).Submit
	_ func(*exec.Bag[string], int)                                                 = (*exec.Bag[string]).SetCores

	_ func(*exec.Ctx, func())         = (*exec.Ctx).Block
	_ func(*exec.Ctx) context.Context = (*exec.Ctx).Context
	_ func(*exec.Ctx) *exec.Job       = (*exec.Ctx).Job
	_ func(*exec.Ctx) bool            = (*exec.Ctx).Hungry
	_ func(*exec.Ctx) bool            = (*exec.Ctx).ShouldYield
	_ func(*exec.Ctx) int             = (*exec.Ctx).Worker

	_ = []error{exec.ErrClosed, exec.ErrJobClosed, exec.ErrCancelled, exec.ErrTooDeep, exec.ErrGoexit}
	_ = exec.PanicError{Value: any(nil), Stack: []byte(nil)}
)

// TestForksFailAsBefore: what a program has to tell apart. That it compiles is checked above.
func TestForksFailAsBefore(t *testing.T) {
	engine, err := exec.New(exec.Config{Workers: 1})
	if err != nil {
		t.Fatal(err)
	}
	job, err := engine.NewJob(exec.JobConfig{})
	if err != nil {
		t.Fatal(err)
	}
	wrong := errors.New("wrong")
	child := exec.Define(func(*exec.Ctx, int) int { panic(wrong) })
	parent := exec.Define(func(c *exec.Ctx, n int) int { return child.Spawn(c, n).Join(c) })
	var panicked *exec.PanicError
	if _, err := parent.Call(t.Context(), job, 1); !errors.As(err, &panicked) || !errors.Is(err, wrong) {
		t.Errorf("a child that panicked: %v", err)
	}
	job.Cancel(nil)
	if _, err := parent.Call(t.Context(), job, 1); !errors.Is(err, exec.ErrCancelled) {
		t.Errorf("a call of a cancelled job: %v", err)
	}
	if err := engine.Close(); err != nil {
		t.Error(err)
	}
	if _, err := engine.NewJob(exec.JobConfig{}); !errors.Is(err, exec.ErrClosed) {
		t.Errorf("a job of a closed engine: %v", err)
	}
}
