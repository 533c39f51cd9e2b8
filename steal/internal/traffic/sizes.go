package traffic

import "github.com/filchsched/filch/steal/internal/proto"

// maxRunTimeRatio is the factor by which the run times of two jobs may differ if one is to inherit the other's sizes.
const maxRunTimeRatio = 3

// Sizes describes how many bytes the commands of a job or a program move. The zero value knows nothing.
type Sizes struct {
	Inputs proto.InputUse
	// Seconds is how long the commands ran when the sizes were measured.
	Seconds float64

	result        int64 // the mean size of a command's result files and output
	resultSamples int64
}

// ResultBytes returns the mean size of a command's result files and output.
func (s *Sizes) ResultBytes() int64 { return s.result }

// KnowsResults reports whether a result has arrived or was announced.
func (s *Sizes) KnowsResults() bool { return s.resultSamples > 0 || s.result > 0 }

// AddResult records the size of a result that has arrived.
func (s *Sizes) AddResult(bytes int64) {
	s.resultSamples = min(s.resultSamples+1, proto.MovingAverageDivisor)
	s.result += (bytes - s.result) / s.resultSamples
}

// ExpectResult records the size of a result that is on its way. It counts only until the first result has arrived, which
// may have been compressed.
func (s *Sizes) ExpectResult(bytes int64) {
	if s.resultSamples == 0 {
		s.result = max(s.result, bytes)
	}
}

// Inherit returns the sizes of a job whose commands take the given time, with the gaps filled from those of its program.
// A program such as python3 does many things, so its sizes count only if they were measured with similar run times.
func (s Sizes) Inherit(program Sizes, seconds float64) Sizes {
	if seconds > maxRunTimeRatio*program.Seconds || program.Seconds > maxRunTimeRatio*seconds {
		return s
	}
	if !s.KnowsResults() {
		s.result, s.resultSamples = program.result, program.resultSamples
	}
	if s.Inputs == proto.InputsUnknown {
		s.Inputs = program.Inputs
	}
	return s
}
