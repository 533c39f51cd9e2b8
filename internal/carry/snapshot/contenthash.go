package snapshot

import (
	"bytes"
	"crypto/sha256"
	"encoding"
	"hash"
	"io"
	"os"
)

// A hashState is the encoded state of a SHA-256 computation that has read a file to its end. Unlike the finished hash it
// can be extended, so appending to a log does not require reading the whole log again. The standard library keeps the
// encoding compatible. The zero value is the state before the first byte.
type hashState string

// resume returns a hash that continues the computation.
func (s hashState) resume() (hash.Hash, error) {
	h := sha256.New()
	if s == "" {
		return h, nil
	}
	return h, h.(encoding.BinaryUnmarshaler).UnmarshalBinary([]byte(s))
}

// extend returns the state after the bytes of a file between the offsets from and to. It returns "" with an error.
func (s hashState) extend(root *os.Root, name string, from, to int64) (hashState, error) {
	h, err := s.resume()
	if err == nil {
		err = hashRange(h, root, name, from, to)
	}
	if err != nil {
		return "", err
	}
	b, err := h.(encoding.BinaryMarshaler).MarshalBinary()
	return hashState(b), err
}

// matches reports whether the first size bytes of a file have the hash s.
func (s hashState) matches(root *os.Root, name string, size int64) (bool, error) {
	got := sha256.New()
	want, err := s.resume()
	if err == nil {
		err = hashRange(got, root, name, 0, size)
	}
	return err == nil && bytes.Equal(got.Sum(nil), want.Sum(nil)), err
}

// hashRange writes the bytes of a file between the offsets from and to into h.
func hashRange(h hash.Hash, root *os.Root, name string, from, to int64) error {
	f, err := root.OpenFile(name, readFlags, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	n, err := io.CopyBuffer(h, io.NewSectionReader(f, from, to-from), make([]byte, min(to-from+1, 256<<10)))
	if err == nil && n < to-from {
		err = io.ErrUnexpectedEOF
	}
	return err
}
