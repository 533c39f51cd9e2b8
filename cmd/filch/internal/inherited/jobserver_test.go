package inherited

import (
	"slices"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func TestJobserverIsRemoved(t *testing.T) {
	for _, row := range []struct {
		kv, want string
		fds      []int
	}{
		{"MAKEFLAGS= -j8 --jobserver-auth=3,4", "MAKEFLAGS=", []int{3, 4}},
		{"MAKEFLAGS=ks -j8 --jobserver-auth=fifo:/tmp/a\\ b --no-print-directory", "MAKEFLAGS=ks --no-print-directory", nil},
		{"MAKEFLAGS= -j2 --jobserver-auth=5,6 -- A=-j3\\ --jobserver-auth=7,8 -j4", "MAKEFLAGS= -- A=-j3\\ --jobserver-auth=7,8 -j4", []int{5, 6}},
		{"CARGO_MAKEFLAGS=-j --jobserver-fds=7,9 --jobserver-auth=7,9", "CARGO_MAKEFLAGS=", []int{7, 9, 7, 9}},
		{"MAKEFLAGS=-j8", "MAKEFLAGS=-j8", nil},
		{"OTHER=--jobserver-auth=3,4", "OTHER=--jobserver-auth=3,4", nil},
	} {
		env := []string{row.kv}
		if got := WithoutJobserver(env); got[0] != row.want {
			t.Errorf("%q became %q, want %q", row.kv, got[0], row.want)
		}
		if got := jobserverFDs(env); !slices.Equal(got, row.fds) {
			t.Errorf("%q has the descriptors %v, want %v", row.kv, got, row.fds)
		}
	}
}

func FuzzWithoutJobserver(f *testing.F) {
	f.Add("ks -j8 --jobserver-auth=3,4 -- A=b\\ c\\")
	f.Fuzz(func(t *testing.T, value string) {
		once := WithoutJobserver([]string{"MAKEFLAGS=" + value})
		if len(jobserverFDs(once)) > 0 || !slices.Equal(WithoutJobserver(once), once) {
			t.Errorf("%q still has a jobserver: %q", value, once)
		}
	})
}
