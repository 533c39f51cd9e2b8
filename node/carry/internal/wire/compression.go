package wire

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// MaxChunkSize is the most data in one chunk, in bytes.
const MaxChunkSize = 512 << 10

// The encoders and the decoder are shared by all streams. Their options are valid, so there is no error.
var (
	// An encoder takes 3 MB, so encoderSlots limits how many are in use, and the pool lets an idle node free them.
	encoderSlots  = make(chan struct{}, 2)
	chunkEncoders = sync.Pool{New: func() any {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(MaxChunkSize), zstd.WithEncoderCRC(false))
		return e
	}}
	chunkDecoder = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(2), zstd.WithDecoderMaxMemory(MaxChunkSize))
		return d
	})
)

func compressChunk(data []byte) []byte {
	encoderSlots <- struct{}{}
	defer func() { <-encoderSlots }()
	encoder := chunkEncoders.Get().(*zstd.Encoder)
	defer chunkEncoders.Put(encoder)
	return encoder.EncodeAll(data, nil)
}

// A Compressor writes its data as chunks.
type Compressor struct{ To io.Writer }

func (c Compressor) Write(b []byte) (n int, err error) {
	for data := range slices.Chunk(b, MaxChunkSize) {
		body, isFrame := compressChunk(data), uint64(1)
		if len(body) >= len(data) {
			body, isFrame = data, 0
		}
		if _, err := c.To.Write(append(binary.AppendUvarint(nil, 2*uint64(len(body))+isFrame), body...)); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}

// A Decompressor reads the data that a compressor has written.
type Decompressor struct {
	From   *bufio.Reader
	unread []byte // the rest of the current chunk
}

func (d *Decompressor) Read(b []byte) (int, error) {
	for len(d.unread) == 0 {
		if err := d.readChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(b, d.unread)
	d.unread = d.unread[n:]
	return n, nil
}

func (d *Decompressor) readChunk() error {
	header, err := binary.ReadUvarint(d.From)
	if err != nil {
		return err
	}
	if header/2 > MaxChunkSize {
		return fmt.Errorf("%w: a chunk of %d bytes is too long", ErrProtocol, header/2)
	}
	body := make([]byte, header/2)
	if _, err := io.ReadFull(d.From, body); err != nil {
		return err
	}
	if header%2 == 1 {
		if body, err = chunkDecoder().DecodeAll(body, nil); err != nil {
			return fmt.Errorf("%w: %w", ErrProtocol, err)
		}
	}
	d.unread = body
	return nil
}
