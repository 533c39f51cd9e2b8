package steal

import "github.com/filchsched/filch/steal/core"

// Home is implemented by the part of a program that submits jobs to a driver. Header, Body and Bodies may be called
// from any goroutine. The other methods are called in order, by one goroutine at a time, and must not block.
type Home interface {
	// Header returns the encoded description that all tasks of a job share. The loop caches it until the job is done,
	// but calls Header again when a peer fetches it.
	Header(core.JobID) ([]byte, error)
	// Body appends the encoded description of one task to b and returns the result. It is called when the task is
	// granted to a peer or starts locally, and may be called again until the task is committed.
	Body(b []byte, job core.JobID, index uint64) ([]byte, error)
	// Bodies returns the descriptions (see Body) of the first tasks of s: at least one, and about maxBytes in total. It
	// is called when a peer fetches bodies, or when Body could not supply them for a grant. It may block briefly.
	Bodies(job core.JobID, s core.Span, maxBytes int) ([][]byte, error)
	// Committed receives the single outcome of each task of a piece, with all of its outputs. Home takes ownership of
	// the outputs and must close them.
	Committed(c core.Commit, outputs []Output)
	// Told receives all other notifications about jobs, such as CancelAccepted, Stopped, Unconfirmed and JobDone. It
	// also receives Wanted, which means that peers are waiting for work from this process (see Core.Appetite).
	Told(core.Effect)
}

// Bodies implements Home.Bodies for a home that can produce any task's description immediately by calling body.
func Bodies(s core.Span, maxBytes int, body func(index uint64) ([]byte, error)) (all [][]byte, err error) {
	for i := s.Lo; i < s.Hi && maxBytes > 0; i++ {
		b, err := body(i)
		if err != nil && len(all) > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		maxBytes -= len(b)
		all = append(all, b)
	}
	return all, nil
}
