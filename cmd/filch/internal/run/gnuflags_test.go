package run

import "testing"

// TestEachFlagOfParallelIsKnown: a flag of GNU parallel is one of run, or there is something else to do. -o is another one.
func TestEachFlagOfParallelIsKnown(t *testing.T) {
	flags := NewRunCmd().Flags()
	for name, f := range gnuNames(false) {
		got := flags.Lookup(name)
		if len(name) == 1 {
			got = flags.ShorthandLookup(name)
		}
		if got == nil && insteadOf(name) == "" {
			t.Errorf("%s: there is neither such a flag nor something else to do", name)
		}
		if got != nil && name != "o" && f.value != '?' && f.value != '9' && (got.NoOptDefVal == "") != (f.value == '=') {
			t.Errorf("%s: parallel's table has %q, and the flag %q", name, f.value, got.NoOptDefVal)
		}
	}
	for name, like := range substituteOf {
		if _, ok := gnuNames(true)[name]; !ok || substitutes[like] == "" {
			t.Errorf("%s: %s", name, like)
		}
	}
}
