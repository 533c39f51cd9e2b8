package wire

import (
	"errors"

	"github.com/filchsched/filch/steal/core"
)

// AppendSplit appends a frame to b as one record or, if that would exceed MaxControl, as several equivalent frames. It
// calls next for each new sequence number. If the frame is too long and cannot be split, AppendSplit returns b
// unchanged and an error.
//
// A split grant remains one grant: all of its frames except the last have More set.
func (e *Encoder) AppendSplit(b []byte, f Frame, next func() uint64) ([]byte, error) {
	at := len(b)
	f.Seq = next()
	b, err := e.appendFrame(b, &f, MaxControl)
	if _, isTooLong := errors.AsType[*TooLong](err); !isTooLong {
		return b, err
	}
	var records []Frame
	if err := e.splitFrame(Frame{Frame: f.Frame}, &records); err != nil {
		return b, err
	}
	for k, r := range records {
		if k > 0 && !records[k-1].More { // the frames of a grant share one Seq, because core gets them as one
			r.Seq = next()
		} else if k > 0 {
			r.Seq = records[k-1].Seq
		}
		records[k].Seq = r.Seq
		if b, err = e.Append(b, r, MaxControl); err != nil {
			return b[:at], err
		}
	}
	return b, nil
}

// splitFrame halves a frame recursively until the parts fit, and appends them to out. It leaves a margin below the
// limit, because the final sequence number may take more bytes.
func (e *Encoder) splitFrame(f Frame, out *[]Frame) error {
	var err error
	e.scratch, err = e.Append(e.scratch[:0], f, MaxControl-8)
	if err == nil {
		*out = append(*out, f)
		return nil
	}
	if _, isTooLong := errors.AsType[*TooLong](err); !isTooLong {
		return err
	}
	first, second := halveMessage(f.Msg)
	if first == nil {
		return err
	}
	low, high := f, f
	low.Msg, high.Msg = first, second
	if _, grant := first.(core.Grant); grant {
		low.More = true
	}
	if err := e.splitFrame(low, out); err != nil {
		return err
	}
	return e.splitFrame(high, out)
}

// halveMessage splits a message in two. It returns nil, nil if the message cannot be split.
func halveMessage(m core.Message) (first, second core.Message) {
	switch m := m.(type) {
	case core.Hello:
		if n := len(m.Claims) / 2; n > 0 {
			return core.Hello{Claims: m.Claims[:n], More: true}, core.Page{Claims: m.Claims[n:], More: m.More}
		}
	case core.Beat:
		if n := len(m.Claims) / 2; n > 0 {
			rest := core.Page{Claims: m.Claims[n:], More: m.More}
			m.Claims, m.More = m.Claims[:n], true
			return m, rest
		}
	case core.Page:
		if n := len(m.Claims) / 2; n > 0 {
			return core.Page{Claims: m.Claims[:n], More: true}, core.Page{Claims: m.Claims[n:], More: m.More}
		}
	case core.Report:
		if n, k := len(m.Outcomes)/2, len(m.Ends)/2; n+k > 0 {
			return core.Report{Outcomes: m.Outcomes[:n], Ends: m.Ends[:k]}, core.Report{Outcomes: m.Outcomes[n:], Ends: m.Ends[k:]}
		} else if len(m.Outcomes) > 0 && len(m.Ends) > 0 {
			return core.Report{Outcomes: m.Outcomes}, core.Report{Ends: m.Ends}
		}
	case core.Grant:
		if n := len(m.Parts) / 2; n > 0 {
			rest := m
			m.Parts, rest.Parts = m.Parts[:n], m.Parts[n:]
			return m, rest
		}
	case core.Drop:
		if n := len(m.Pieces) / 2; n > 0 {
			return core.Drop{Pieces: m.Pieces[:n]}, core.Drop{Pieces: m.Pieces[n:]}
		}
	case core.Gone:
		if n := len(m.Pieces) / 2; n > 0 {
			return core.Gone{Pieces: m.Pieces[:n]}, core.Gone{Pieces: m.Pieces[n:]}
		}
	case core.Recorded:
		if n := len(m.Pieces) / 2; n > 0 {
			return core.Recorded{Pieces: m.Pieces[:n]}, core.Recorded{Pieces: m.Pieces[n:]}
		}
	case core.Recall:
		if n := len(m.Pieces) / 2; n > 0 {
			rest := m
			m.Pieces, rest.Pieces = m.Pieces[:n], m.Pieces[n:]
			return m, rest
		}
	}
	return nil, nil
}
