package main

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/node"
)

// A Frame is a grey picture.
type Frame struct {
	W, H   int
	Pixels []byte
}

// Edges is the result of the filter: small, so that only frames load the link.
type Edges struct {
	Pixels int    // on an edge
	Rows   []byte // their share in each row, of 255
}

// edges blurs a frame and counts the pixels where it changes fast.
var edges = node.Define("offload-edges", func(ctx context.Context, f Frame) (e Edges, err error) {
	for range timesHere(ctx) {
		if ctx.Err() != nil {
			return Edges{}, context.Cause(ctx)
		}
		e = find(f)
	}
	return e, nil
}, node.Version(1), node.Codecs[Frame, Edges](frameCodec{&uplink}, nil))

// blurs is how often a frame is blurred; it makes the filter expensive enough to send away.
const blurs = 4

func find(f Frame) (e Edges) {
	p, q := append([]byte(nil), f.Pixels...), make([]byte, len(f.Pixels))
	for range blurs {
		blur(q, p, f.W, f.H)
		p, q = q, p
	}
	for y := 1; y < f.H-1; y++ {
		row := 0
		for x := 1; x < f.W-1; x++ {
			i := y*f.W + x
			dx, dy := int(p[i+1])-int(p[i-1]), int(p[i+f.W])-int(p[i-f.W])
			if math.Sqrt(float64(dx*dx+dy*dy)) > 24 {
				row++
			}
		}
		e.Pixels += row
		e.Rows = append(e.Rows, byte(row*255/f.W))
	}
	return e
}

// blur sets each pixel to the mean of the nine around it.
func blur(to, from []byte, w, h int) {
	copy(to, from)
	for y := 1; y < h-1; y++ {
		for x := 1; x < w-1; x++ {
			sum := 0
			for d := -w; d <= w; d += w {
				i := y*w + x + d
				sum += int(from[i-1]) + int(from[i]) + int(from[i+1])
			}
			to[y*w+x] = byte(sum / 9)
		}
	}
}

// shoot returns frame i: a disc that moves over a lattice.
func shoot(i, size int) Frame {
	f := Frame{W: size, H: size, Pixels: make([]byte, size*size)}
	cx := float64(size) * (0.5 + 0.3*math.Cos(float64(i)/9))
	cy := float64(size) * (0.5 + 0.3*math.Sin(float64(i)/7))
	for y := range size {
		for x := range size {
			v := byte(40)
			if (x/16+y/16)%2 == 0 {
				v = 90
			}
			if math.Hypot(float64(x)-cx, float64(y)-cy) < float64(size)/5 {
				v = 230
			}
			f.Pixels[y*size+x] = v
		}
	}
	return f
}

// A link is the camera's connection to other nodes, with a rate that can change. It needs no root and no second
// machine: a function's arguments are encoded only when they leave the process, so the codec of frames
// simulates the link.
type link struct{ bytesPerSecond atomic.Int64 } // 0: unlimited

// uplink is the camera's link.
var uplink link

// carry waits for as long as n bytes take on the link.
func (l *link) carry(n int) {
	if rate := l.bytesPerSecond.Load(); rate > 0 {
		time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
	}
}

// frameCodec sends frames over the link: width, height, pixels.
type frameCodec struct{ link *link }

const frameHead = 8

// Append implements node.Codec.
func (c frameCodec) Append(b []byte, f Frame) ([]byte, error) {
	c.link.carry(frameHead + len(f.Pixels))
	b = binary.BigEndian.AppendUint32(b, uint32(f.W))
	b = binary.BigEndian.AppendUint32(b, uint32(f.H))
	return append(b, f.Pixels...), nil
}

// Decode implements node.Codec.
func (frameCodec) Decode(b []byte) (f Frame, err error) {
	if len(b) < frameHead {
		return f, errors.New("the frame is truncated")
	}
	w, h := binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:])
	if uint64(w)*uint64(h) != uint64(len(b)-frameHead) {
		return f, errors.New("the pixels of a frame do not match its size")
	}
	return Frame{W: int(w), H: int(h), Pixels: append([]byte(nil), b[frameHead:]...)}, nil
}

// A camera's core is slow: a filter on the camera repeats its work that many times. That replaces a second,
// slower machine.
var camera struct {
	id   atomic.Pointer[string]
	slow atomic.Int64
}

func timesHere(ctx context.Context) int64 {
	if id := camera.id.Load(); id != nil && node.Here(ctx).ID() == *id {
		return camera.slow.Load()
	}
	return 1
}
