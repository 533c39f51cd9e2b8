//go:build stepper

package park

import "github.com/filchsched/filch/exec/stepper"

// Places is the number of bits in a Presence. It is small in builds for the interleaving checker, because each word
// that a worker reads multiplies the interleavings.
const Places = 64

// Word is an atomic bit set that the interleaving checker (package stepper) can observe.
type Word = stepper.Uint64

// Name names the presence for traces.
func (p *Presence) Name(name string) { stepper.Name(&p.words[0], "%s", name) }
