package parallel

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"
)

// A Record describes a task for --output json. It does not include the task's output.
type Record struct {
	Seq      uint64   `json:"seq"`
	Inputs   []string `json:"inputs"`
	Command  string   `json:"command"`
	State    string   `json:"state"` // one of done, failed, timeout and out_of_memory
	Exit     int      `json:"exit"`
	Signal   int      `json:"signal,omitempty"`
	Reason   string   `json:"reason,omitempty"` // why the task failed, unless by its own exit code
	Attempts int      `json:"attempts"`
	Host     string   `json:"host"` // the node that ran the task; ":" is this machine
	Start    JSONTime `json:"start"`
	Wall     float64  `json:"wall_seconds"`
	User     float64  `json:"user_seconds"`
	System   float64  `json:"system_seconds"`
	Memory   int64    `json:"max_memory_bytes,omitempty"`

	// These fields hold the exact bytes of texts that are not valid UTF-8. RecordStream sets them.
	RawInputs  [][]byte `json:"inputs_base64,omitempty"`
	RawCommand []byte   `json:"command_base64,omitempty"`
}

// JSONTime is a time that is encoded in UTC with millisecond precision.
type JSONTime time.Time

// MarshalJSON implements json.Marshaler.
func (t JSONTime) MarshalJSON() ([]byte, error) {
	return []byte(time.Time(t).UTC().Format(`"2006-01-02T15:04:05.000Z"`)), nil
}

// RecordStream returns one line of JSON: the record with the output of the task in "stdout" and "stderr", or in
// "stdout_base64" and "stderr_base64" if it is not UTF-8. The output, of any length, is encoded as it is written. The
// returned stream owns stdout and stderr.
func RecordStream(r Record, stdout, stderr Stream) (Stream, error) {
	r.setRawFields()
	head, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("cannot encode task %d as JSON: %w", r.Seq, err)
	}
	return &jsonRecordStream{head: head[:len(head)-1], out: stdout, err: stderr}, nil
}

// setRawFields sets RawCommand and RawInputs if the texts are not valid UTF-8, which JSON cannot express.
func (r *Record) setRawFields() {
	if !utf8.ValidString(r.Command) {
		r.RawCommand = []byte(r.Command)
	}
	if !slices.ContainsFunc(r.Inputs, func(v string) bool { return !utf8.ValidString(v) }) {
		return
	}
	for _, v := range r.Inputs {
		r.RawInputs = append(r.RawInputs, []byte(v))
	}
}

type jsonRecordStream struct {
	head     []byte // the encoded Record without its closing brace
	out, err Stream
}

// Len returns an estimate, which is never 0.
func (r *jsonRecordStream) Len() int64 {
	return int64(len(r.head)) + streamLength(r.out) + streamLength(r.err) + 1
}

func (r *jsonRecordStream) WriteTo(w io.Writer) (int64, error) {
	b := bufio.NewWriterSize(w, outputBufferSize)
	c := &byteCounter{w: b}
	c.Write(r.head)
	for _, s := range []struct {
		name   string
		stream Stream
	}{{"stdout", r.out}, {"stderr", r.err}} {
		if err := writeJSONMember(c, s.name, s.stream); err != nil {
			return c.n, err
		}
	}
	io.WriteString(c, "}\n")
	return c.n, b.Flush() // Flush returns any earlier write error
}

func (r *jsonRecordStream) Close() error {
	o := Output{Stdout: r.out, Stderr: r.err}
	o.close()
	return nil
}

// writeJSONMember writes a comma and the JSON member name with the contents of s. If these are not valid UTF-8, it
// writes name_base64 instead.
func writeJSONMember(w io.Writer, name string, s Stream) error {
	text := &utf8Checker{}
	if streamLength(s) > 0 {
		if _, err := s.WriteTo(text); err != nil {
			return err
		}
	}
	if text.isValid() {
		fmt.Fprintf(w, `,"%s":"`, name)
		if streamLength(s) > 0 {
			if _, err := s.WriteTo(&jsonEscaper{w: w}); err != nil {
				return err
			}
		}
	} else {
		fmt.Fprintf(w, `,"%s_base64":"`, name)
		e := base64.NewEncoder(base64.StdEncoding, w)
		if _, err := s.WriteTo(e); err != nil {
			return err
		}
		if err := e.Close(); err != nil {
			return err
		}
	}
	_, err := io.WriteString(w, `"`)
	return err
}

// A byteCounter counts the bytes that it passes on.
type byteCounter struct {
	w io.Writer
	n int64
}

func (c *byteCounter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// A utf8Checker checks whether the data that is written to it, in any pieces, is valid UTF-8.
type utf8Checker struct {
	partialRune []byte // the bytes of an incomplete character
	isInvalid   bool
}

func (t *utf8Checker) Write(p []byte) (int, error) {
	b := append(t.partialRune, p...)
	for len(b) > 0 && !t.isInvalid {
		if !utf8.FullRune(b) {
			break
		}
		r, n := utf8.DecodeRune(b)
		t.isInvalid = r == utf8.RuneError && n == 1
		b = b[n:]
	}
	t.partialRune = append([]byte(nil), b[:min(len(b), utf8.UTFMax)]...)
	return len(p), nil
}

func (t *utf8Checker) isValid() bool { return !t.isInvalid && len(t.partialRune) == 0 }

// A jsonEscaper writes UTF-8 as the inside of a JSON string.
type jsonEscaper struct{ w io.Writer }

func (e *jsonEscaper) Write(p []byte) (int, error) {
	start := 0
	for i, c := range p {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		if _, err := e.w.Write(p[start:i]); err != nil {
			return start, err
		}
		escape := fmt.Sprintf(`\u%04x`, c)
		if short, ok := jsonShortEscapes[c]; ok {
			escape = short
		}
		if _, err := io.WriteString(e.w, escape); err != nil {
			return start, err
		}
		start = i + 1
	}
	if _, err := e.w.Write(p[start:]); err != nil {
		return start, err
	}
	return len(p), nil
}

var jsonShortEscapes = map[byte]string{'\n': `\n`, '\r': `\r`, '\t': `\t`, '"': `\"`, '\\': `\\`}
