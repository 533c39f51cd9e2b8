// Command mandelbrot renders a picture over several nodes, a tile at a time, and tints each tile by the node that rendered it.
//
//	go run ./examples/mandelbrot -nodes 3 -o mandelbrot.png
//
// Tiles inside of the set take a hundred times as long as those outside. Map requests tiles as nodes have room,
// and yields them as they end. With -tint=false the picture is the same, byte for byte, for any number of
// nodes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"io"
	"iter"
	"math"
	"os"
	"slices"

	"github.com/filchsched/filch/examples/cluster"
	"github.com/filchsched/filch/node"
)

func main() { cluster.Main("mandelbrot", run) }

// Bounds of a picture.
const (
	maxSize  = 1 << 14 // pixels of an edge: 1 GiB of picture
	maxSteps = 1 << 20
)

func run(ctx context.Context, args []string, out, log io.Writer) (err error) {
	set := flag.NewFlagSet("mandelbrot", flag.ContinueOnError)
	set.SetOutput(log)
	var c cluster.Flags
	c.Register(set)
	name := set.String("o", "mandelbrot.png", "write the picture to this `FILE`")
	size := set.Int("size", 1024, "width and height of the picture in pixels")
	steps := set.Int("steps", 1000, "iterations after which a point counts as inside the set")
	tint := set.Bool("tint", true, "colour each tile by the node that computed it")
	if err := set.Parse(args); err != nil {
		return err
	}
	switch {
	case set.NArg() > 0:
		return fmt.Errorf("%q is not a flag", set.Arg(0))
	case *size < 1 || *size > maxSize:
		return fmt.Errorf("-size %d is not between 1 and %d", *size, maxSize)
	case *steps < 1 || *steps > maxSteps:
		return fmt.Errorf("-steps %d is not between 1 and %d", *steps, maxSteps)
	}
	nodes, err := cluster.Start(ctx, c, log)
	if err != nil {
		return err
	}
	defer nodes.Close()
	if c.Serve {
		return nodes.Serve(ctx)
	}
	picture, by, err := draw(ctx, nodes.First(), *size, *steps, *tint)
	if err != nil {
		return err
	}
	for _, t := range by {
		fmt.Fprintf(out, "%-12s %5d tiles\n", nodes.Name(t.node), t.tiles)
	}
	return write(*name, picture)
}

// share is the number of tiles that a node has rendered.
type share struct {
	node  string
	tiles int
}

func draw(ctx context.Context, n *node.Node, size, steps int, tint bool) (*image.RGBA, []share, error) {
	picture := image.NewRGBA(image.Rect(0, 0, size, size))
	all := slices.Collect(tiles(size, steps))
	var by []share
	for _, m := range n.Members() { // sorted by name, so that a node keeps its tint
		by = append(by, share{node: m.ID})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for o := range render.Map(ctx, n, slices.Values(all), node.AsTheyEnd()) {
		t := all[o.Index]
		switch {
		case o.Err != nil:
			return nil, nil, fmt.Errorf("the tile at %d,%d: %w", t.X, t.Y, o.Err)
		case len(o.Value.Shades) != t.W*t.H:
			return nil, nil, fmt.Errorf("the tile at %d,%d has %d pixels instead of %d", t.X, t.Y, len(o.Value.Shades), t.W*t.H)
		}
		i := slices.IndexFunc(by, func(s share) bool { return s.node == o.Node })
		if i < 0 { // it has joined meanwhile
			i, by = len(by), append(by, share{node: o.Node})
		}
		by[i].tiles++
		c := grey
		if tint {
			c = tints[i%len(tints)]
		}
		paint(picture, t, o.Value, c)
	}
	return picture, by, context.Cause(ctx)
}

func write(name string, picture image.Image) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(png.Encode(f, picture), f.Close())
}

// A Tile is a part of the picture to render: its pixels, and their position in the plane.
type Tile struct {
	X, Y, W, H int     // pixels
	Left, Top  float64 // of the whole picture, in the plane
	Step       float64 // between pixels
	MaxSteps   int
}

// Rendered has a tile's pixels, row by row: 0 for points of the set, else a shade that depends on the number of
// steps after which they left it.
type Rendered struct{ Shades []byte }

var render = node.Define("mandelbrot-render", func(ctx context.Context, t Tile) (Rendered, error) {
	shades := make([]byte, 0, t.W*t.H)
	for y := t.Y; y < t.Y+t.H; y++ {
		if ctx.Err() != nil {
			return Rendered{}, context.Cause(ctx)
		}
		for x := t.X; x < t.X+t.W; x++ {
			shades = append(shades, shade(t.Left+float64(float64(x)*t.Step), t.Top+float64(float64(y)*t.Step), t.MaxSteps))
		}
	}
	return Rendered{shades}, nil
}, node.Version(1))

// shade returns 0 if z²+c stays near for the given number of steps, else a value from 1 to 255. The conversions
// prevent fused multiply-add instructions, so that the picture is the same on all processors.
func shade(re, im float64, steps int) byte {
	var x, y float64
	for i := range steps {
		xx, yy := float64(x*x), float64(y*y)
		if xx+yy > 16 {
			return byte(1 + i*7%255)
		}
		x, y = float64(xx-yy)+re, float64(2*float64(x*y))+im
	}
	return 0
}

// tileSize is the edge of a tile in pixels: it gives some hundred tiles for a picture, of very different cost.
const tileSize = 64

// tiles yields the tiles of a picture of size x size pixels.
func tiles(size, steps int) iter.Seq[Tile] {
	const span = 2.8 // of the plane; the set lies from -2 to 0.5 and from -1.2i to 1.2i
	return func(yield func(Tile) bool) {
		for y := 0; y < size; y += tileSize {
			for x := 0; x < size; x += tileSize {
				t := Tile{X: x, Y: y, W: min(tileSize, size-x), H: min(tileSize, size-y), Left: -2.15, Top: -span / 2, Step: span / float64(size), MaxSteps: steps}
				if !yield(t) {
					return
				}
			}
		}
	}
}

// paint draws a tile into the picture, in grey or in the tint of the node that rendered it.
func paint(to *image.RGBA, t Tile, r Rendered, tint color.RGBA) {
	for i, s := range r.Shades {
		c := color.RGBA{A: 255}
		if s > 0 {
			light := 0.25 + 0.75*math.Sqrt(float64(s)/255)
			c.R, c.G, c.B = uint8(light*float64(tint.R)), uint8(light*float64(tint.G)), uint8(light*float64(tint.B))
		}
		to.SetRGBA(t.X+i%t.W, t.Y+i/t.W, c)
	}
}

// tints are distinct colours; with more nodes than colours, nodes share them.
var tints = []color.RGBA{{255, 170, 80, 255}, {90, 170, 255, 255}, {140, 230, 120, 255}, {240, 110, 190, 255}, {250, 230, 90, 255}, {120, 235, 225, 255}, {190, 140, 255, 255}, {255, 110, 100, 255}}

var grey = color.RGBA{255, 255, 255, 255}
