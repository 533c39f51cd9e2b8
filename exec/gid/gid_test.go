package gid

import (
	"runtime"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

// TestGoroutinesThatLiveDiffer: concurrent goroutines have different identities, and each keeps its own while
// its stack grows and moves and while it changes threads. The portable implementation passes the same test.
func TestGoroutinesThatLiveDiffer(t *testing.T) {
	for name, current := range map[string]func() uintptr{"Current": Current, "numbered": idFromStackTrace} {
		t.Run(name, func(t *testing.T) {
			const n = 200
			var mu sync.Mutex
			seen := map[uintptr]bool{current(): true}
			var all, done sync.WaitGroup
			all.Add(n)
			for range n {
				done.Go(func() {
					id := current()
					mu.Lock()
					if seen[id] || id == 0 {
						t.Errorf("%#x is another goroutine's already", id)
					}
					seen[id] = true
					mu.Unlock()
					all.Done()
					all.Wait() // no goroutine ends before all have compared
					grow(200, runtime.Gosched)
					if now := current(); now != id {
						t.Errorf("%#x has become %#x", id, now)
					}
				})
			}
			done.Wait()
		})
	}
}

// grow uses a few hundred kilobytes of stack.
func grow(n int, then func()) byte {
	var room [1024]byte
	if n == 0 {
		then()
		return room[0]
	}
	room[n%len(room)] = grow(n-1, then)
	return room[n%len(room)]
}

// TestStackIsMeasured, while it grows and moves.
func TestStackIsMeasured(t *testing.T) {
	before := Stack()
	for _, n := range []int{1, 30, 1000} {
		var deep uintptr
		grow(n, func() { deep = Stack() })
		if used := deep - before; used < uintptr(n)<<10 || used > uintptr(n)<<11+1000 {
			t.Errorf("%d calls with a kilobyte each use %d bytes", n, used)
		}
	}
}

// TestLockedFollowsTheGoroutine, and not the thread.
func TestLockedFollowsTheGoroutine(t *testing.T) {
	for name, locked := range map[string]func() bool{"Locked": Locked, "saysLocked": lockedFromStackTrace} {
		t.Run(name, func(t *testing.T) {
			for range 3 {
				if locked() {
					t.Error("locked from the start, or after its end")
				}
				runtime.LockOSThread()
				runtime.LockOSThread()
				var others sync.WaitGroup
				for range 10 {
					others.Go(func() {
						if locked() {
							t.Error("another goroutine counts as locked")
						}
					})
				}
				others.Wait()
				runtime.UnlockOSThread()
				if !locked() {
					t.Error("locked twice and unlocked once is not locked")
				}
				runtime.UnlockOSThread()
			}
		})
	}
}

// TestCallsOfOneGoroutineAgree, also through interfaces, closures and deferred calls after a panic.
func TestCallsOfOneGoroutineAgree(t *testing.T) {
	id := Current()
	defer func() {
		if recover(); Current() != id {
			t.Error("differs after a panic")
		}
	}()
	func() {
		if Current() != id {
			t.Error("differs in a closure")
		}
	}()
	if a := testing.AllocsPerRun(100, func() { Current() }); a != 0 {
		t.Errorf("%v allocations", a)
	}
	panic("on purpose")
}

func BenchmarkCurrent(b *testing.B) {
	for b.Loop() {
		Current()
	}
}

func BenchmarkNumbered(b *testing.B) {
	for b.Loop() {
		idFromStackTrace()
	}
}
