package transport

import (
	"errors"

	"github.com/filchsched/filch/exec/pack"
)

// errMsgpack is returned for bytes that are not the expected msgpack. There is one for all
// cases, so that an attacker learns nothing from it.
var errMsgpack = errors.New("malformed msgpack")

// maxDepth is how deep msgpack may nest. memberlist's and Serf's messages need four.
const maxDepth = 8

// A token is a value. Of an array or a map it is only the head.
type msgpackToken struct {
	kind  pack.Kind
	count int    // arrays: elements; maps: pairs
	num   uint64 // integers: the value, or negative; truth values: 1 for true
	text  []byte // strings, and bytes in both of msgpack's spellings; nil for others. It shares the input's memory
}

// negativeNumber stands for every negative number: none is valid anywhere, and this is above
// every limit.
const negativeNumber = 1<<64 - 1

// A cursor reads msgpack and never reads beyond its bytes. It allocates
// no memory, so a large declared length costs nothing.
type msgpackReader struct {
	b []byte
}

// next reads one token. It refuses extension types.
func (c *msgpackReader) next() (t msgpackToken, err error) {
	h, body, rest, ok := pack.Next(c.b)
	if !ok || h.Kind == pack.Ext {
		return t, errMsgpack
	}
	c.b = rest
	t = msgpackToken{kind: h.Kind, count: h.Elements}
	switch h.Kind {
	case pack.Bool:
		t.num = uint64(body[0] & 1)
	case pack.Int, pack.Uint:
		n, below := pack.Number(h.Kind, body)
		if t.num = n; below {
			t.num = negativeNumber
		}
	case pack.String, pack.Bytes:
		t.text = body
	case pack.Map:
		t.count /= 2
	}
	return t, nil
}

// skip passes over a value.
func (c *msgpackReader) skip() error {
	rest, ok := pack.Skip(c.b, maxDepth)
	if !ok {
		return errMsgpack
	}
	c.b = rest
	return nil
}

// forEachField reads a map with short strings as keys and calls f with each key and the token
// after it. f may read on from the cursor, to the end of the value; otherwise, if it
// returns false, the rest of the value is skipped.
func (c *msgpackReader) forEachField(f func(key string, t msgpackToken) (read bool, err error)) error {
	m, err := c.next()
	if err != nil {
		return err
	}
	if m.kind != pack.Map || m.count > maxFields {
		return errMsgpack
	}
	for range m.count {
		key, err := c.next()
		if err != nil {
			return err
		}
		if key.text == nil || len(key.text) > maxFieldNameLen {
			return errMsgpack
		}
		value := *c
		t, err := c.next()
		if err != nil {
			return err
		}
		read, err := f(string(key.text), t)
		if err != nil {
			return err
		}
		if !read {
			*c = value
			if err := c.skip(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Limits of memberlist's and Serf's structures, above their real sizes.
const (
	maxFields       = 16
	maxFieldNameLen = 32
)
