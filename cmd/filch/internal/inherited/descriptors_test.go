package inherited

import "testing"

func TestNamedDescriptors(t *testing.T) {
	for arg, want := range map[string]int{"/dev/fd/63": 63, "--in=/proc/self/fd/3": 3, "a 2>&1 >&3": 3, "read x <&63": 63, "/dev/fd/6": 0, ">&31": 0, "3": 0, ">&": 0} {
		if got, ok := Named([]int{3, 63}, []string{"cat", arg}); got != want || ok != (want > 0) {
			t.Errorf("%q names descriptor %d, want %d", arg, got, want)
		}
	}
}
