package carry

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// requestCompression makes the home compress all further replies on the stream, and gets no answer. It requires
// feature.SlowLinks.
//
// The replies then come in chunks. A chunk begins with a varint: twice its length, plus 1 if it is a zstd frame. Chunks are
// independent of each other, so that idle streams need no encoder, and data that does not shrink is sent as it is.
const requestCompression = 'z'

// maxChunkSize is the most data in one chunk, in bytes.
const maxChunkSize = 512 << 10

// The encoder and the decoder are shared by all streams. Their options are valid, so there is no error.
var (
	chunkEncoder = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(2), zstd.WithWindowSize(maxChunkSize), zstd.WithEncoderCRC(false))
		return e
	})
	chunkDecoder = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(2), zstd.WithDecoderMaxMemory(maxChunkSize))
		return d
	})
)

// A compressor writes its data as chunks.
type compressor struct{ to io.Writer }

func (c compressor) Write(b []byte) (n int, err error) {
	for data := range slices.Chunk(b, maxChunkSize) {
		body, isFrame := chunkEncoder().EncodeAll(data, nil), uint64(1)
		if len(body) >= len(data) {
			body, isFrame = data, 0
		}
		if _, err := c.to.Write(append(binary.AppendUvarint(nil, 2*uint64(len(body))+isFrame), body...)); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}

// A decompressor reads the data that a compressor has written.
type decompressor struct {
	from   *bufio.Reader
	unread []byte // the rest of the current chunk
}

func (d *decompressor) Read(b []byte) (int, error) {
	for len(d.unread) == 0 {
		if err := d.readChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(b, d.unread)
	d.unread = d.unread[n:]
	return n, nil
}

func (d *decompressor) readChunk() error {
	header, err := binary.ReadUvarint(d.from)
	if err != nil {
		return err
	}
	if header/2 > maxChunkSize {
		return fmt.Errorf("%w: a chunk of %d bytes is too long", errProtocol, header/2)
	}
	body := make([]byte, header/2)
	if _, err := io.ReadFull(d.from, body); err != nil {
		return err
	}
	if header%2 == 1 {
		if body, err = chunkDecoder().DecodeAll(body, nil); err != nil {
			return fmt.Errorf("%w: %w", errProtocol, err)
		}
	}
	d.unread = body
	return nil
}
