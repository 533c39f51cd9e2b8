package call

import (
	"encoding/binary"
	"math"
	"reflect"

	"github.com/filchsched/filch/exec/pack"
)

// decodeAny decodes a value into an empty interface, choosing the Go type from the encoding.
func decodeAny(d *decoder, v reflect.Value) error {
	x, err := d.any()
	if err == nil && x != nil {
		v.Set(reflect.ValueOf(x))
	}
	return err
}

var anySize = int(reflect.TypeFor[any]().Size())

func (d *decoder) any() (any, error) {
	h, err := d.head()
	if err != nil {
		return nil, err
	}
	switch h.Kind {
	case pack.Array:
		return d.anySlice()
	case pack.Map:
		return d.anyMap()
	}
	h, body, err := d.take()
	if err != nil {
		return nil, err
	}
	switch h.Kind {
	case pack.Bool:
		return body[0] == 0xc3, nil
	case pack.Uint, pack.Int:
		return widthOf(h.Kind, body, h.Skip), nil
	case pack.Float32:
		return math.Float32frombits(binary.BigEndian.Uint32(body)), nil
	case pack.Float64:
		return math.Float64frombits(binary.BigEndian.Uint64(body)), nil
	case pack.String:
		return string(body), nil
	case pack.Bytes:
		return append(make([]byte, 0, len(body)), body...), nil
	case pack.Ext:
		return timeOf(body)
	}
	return nil, nil
}

// widthOf returns an integer as the Go type that matches its encoded width. Integers stored in the header become int8.
func widthOf(k pack.Kind, body []byte, width int) any {
	n, _ := pack.Number(k, body)
	switch {
	case width == 0:
		return int8(n)
	case k == pack.Uint && width == 1:
		return uint8(n)
	case k == pack.Uint && width == 2:
		return uint16(n)
	case k == pack.Uint && width == 4:
		return uint32(n)
	case k == pack.Uint:
		return n
	case width == 1:
		return int8(n)
	case width == 2:
		return int16(n)
	case width == 4:
		return int32(n)
	}
	return int64(n)
}

func (d *decoder) anySlice() (any, error) {
	n, _, err := d.enter(pack.Array)
	if err != nil {
		return nil, err
	}
	if err := d.charge(n, anySize); err != nil {
		return nil, err
	}
	all := make([]any, n)
	for i := range all {
		if all[i], err = d.any(); err != nil {
			return nil, under(stepTo(i), err)
		}
	}
	d.depth--
	return all, nil
}

func (d *decoder) anyMap() (any, error) {
	n, _, err := d.enter(pack.Map)
	if err != nil {
		return nil, err
	}
	n /= 2
	if err := d.charge(1, mapSize+n*(2*anySize+1)); err != nil {
		return nil, err
	}
	all := make(map[string]any, n)
	for range n {
		key, err := d.octets("a string (the only key type for a map stored in an any)")
		if err != nil {
			return nil, under("[key]", err)
		}
		k := string(key)
		if all[k], err = d.any(); err != nil {
			return nil, under(quoted(k), err)
		}
	}
	d.depth--
	return all, nil
}
