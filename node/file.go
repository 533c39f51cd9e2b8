package node

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
)

// A File is a file that typed functions take and return, as it is or anywhere inside of a value. What travels with a call is a reference: some hundred bytes, and 32 for each 4 MiB of the file. A
// node fetches the contents when a function there opens the file, once for all calls, from the nearest member that has them. Make one with Node.ShareFile or
// Node.NewFile.
//
// A File is a small value that may be copied and used concurrently. Its node keeps the contents until the last copy in the process is garbage, or Release. The
// contents of a File that a function returns are on the caller's node before the call returns. Those of Durable calls survive the process, and stay for as long as the node
// remembers the job.
type File struct{ ref *fileRef }

// A fileRef is what travels of a File. It is not changed once there is a File.
type fileRef struct {
	key      pieces.Key // under which members give the contents out
	name     string
	modified int64 // nanoseconds since 1970
	contents store.File
	from     string // peer ID of the node that gives them out

	localNode *Node // that has them for this process; nil: Open finds out
}

// ErrNoFile is the error of the zero File, which refers to nothing.
var ErrNoFile = errors.New("the File is uninitialized: create it with ShareFile or NewFile")

// ShareFile returns a File for a file on this machine, which is read once to describe it, and not copied. It has to stay as it is: a call that opens it later fails with
// a *TaskError that says so.
func (n *Node) ShareFile(path string) (File, error) {
	if !n.isReady() {
		return File{}, errNotReady
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return File{}, err
	}
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s: only regular files can be shared", path)
	}
	if err != nil {
		return File{}, err
	}
	contents, err := n.files.places.Describe(path)
	if err != nil {
		return File{}, err
	}
	r := fileRef{name: filepath.Base(path), modified: info.ModTime().UnixNano(), contents: contents}
	return n.files.newFile(r, &fileEntry{path: path}), nil
}

// NewFile reads r to its end and returns a File with these contents. They lie in the node's store, which takes up to a tenth of its disk. Inside of a function, Here(ctx) is
// the node.
func (n *Node) NewFile(name string, r io.Reader) (File, error) {
	if !n.isReady() {
		return File{}, errNotReady
	}
	s, err := n.files.storage.open()
	if err != nil {
		return File{}, err
	}
	pin, err := s.PutLoose(r)
	if err != nil {
		return File{}, fmt.Errorf("%s: %w", name, err)
	}
	return n.files.newFile(fileRef{name: name, modified: time.Now().UnixNano(), contents: pin.File}, &fileEntry{pin: pin}), nil
}

// newFile gives a file that this node keeps its key.
func (k *fileTable) newFile(r fileRef, kept *fileEntry) File {
	rand.Read(r.key[:]) // never fails
	k.addFile(&r, kept)
	return File{&r}
}

// Name returns the name that the file was made with; for ShareFile the last element of the path. It is "" for the zero File.
func (f File) Name() string {
	if f.ref == nil {
		return ""
	}
	return f.ref.name
}

// Size returns the length in bytes.
func (f File) Size() int64 {
	if f.ref == nil {
		return 0
	}
	return f.ref.contents.Size
}

// ID names the contents: Files with the same contents have the same ID, on each node and in each process. It is the key
// for what a function remembers of a file, such as a parsed table. A File itself is no such key: each call has a copy,
// and copies are not equal. It is "" for the zero File.
func (f File) ID() string {
	if f.ref == nil {
		return ""
	}
	h := sha256.New()
	_ = binary.Write(h, binary.BigEndian, f.ref.contents.Size) // never fails
	for _, piece := range f.ref.contents.Pieces {
		h.Write(piece[:])
	}
	return hex.EncodeToString(h.Sum(nil))
}

// String returns name and size.
func (f File) String() string { return fmt.Sprintf("%s (%d bytes)", f.Name(), f.Size()) }

// Open returns the contents for reading. Inside of a function, on any node, ctx is the function's; the first call there fetches the file, and lends the core to other work
// meanwhile. Elsewhere the File has to be one that this process made, or got as a result. The caller closes the reader.
func (f File) Open(ctx context.Context) (*FileReader, error) {
	if f.ref == nil {
		return nil, ErrNoFile
	}
	n := Here(ctx)
	if n == nil {
		n = f.ref.localNode
	}
	if n == nil {
		return nil, fmt.Errorf("cannot open %s without a node to fetch it: call Open inside a function that filch is running, and pass that function's context", f.ref.name)
	}
	r, err := n.files.readFile(ctx, f.ref)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.ref.name, err)
	}
	return r, nil
}

// Release has the node that made the File, or got it as a result, give up the contents now, for all copies of the File, unless a Durable call has it. Calls that open it
// later may fail. Files need not be released: see File.
func (f File) Release() {
	if f.ref != nil && f.ref.localNode != nil {
		f.ref.localNode.files.dropFile(f.ref.key)
	}
}

// A FileReader reads a File. It is an fs.File, an io.Seeker and an io.ReaderAt; ReadAt may be called concurrently.
type FileReader struct {
	*io.SectionReader
	ref     *fileRef
	release func() error // may be called several times
}

// newFileReader has the contents released by Close, or when the reader is garbage.
func newFileReader(ref *fileRef, r io.ReaderAt, release func() error) *FileReader {
	release = sync.OnceValue(release)
	open := &openContents{r}
	runtime.AddCleanup(open, func(release func() error) { _ = release() }, release)
	return &FileReader{io.NewSectionReader(open, 0, ref.contents.Size), ref, release}
}

// openContents is garbage when no reader of them is left, and no read is under way.
type openContents struct{ io.ReaderAt }

// ReadAt implements io.ReaderAt.
func (c *openContents) ReadAt(b []byte, at int64) (int, error) {
	defer runtime.KeepAlive(c)
	return c.ReaderAt.ReadAt(b, at)
}

// Close implements fs.File.
func (r *FileReader) Close() error { return r.release() }

// Stat implements fs.File.
func (r *FileReader) Stat() (fs.FileInfo, error) { return fileInfo{r.ref}, nil }

var _ fs.File = (*FileReader)(nil)

// fileInfo is a File as fs.FileInfo.
type fileInfo struct{ *fileRef }

// Name implements fs.FileInfo.
func (i fileInfo) Name() string { return i.name }

// Size implements fs.FileInfo.
func (i fileInfo) Size() int64 { return i.contents.Size }

// Mode implements fs.FileInfo.
func (fileInfo) Mode() fs.FileMode { return 0o444 }

// ModTime implements fs.FileInfo.
func (i fileInfo) ModTime() time.Time { return time.Unix(0, i.modified) }

// IsDir implements fs.FileInfo.
func (fileInfo) IsDir() bool { return false }

// Sys implements fs.FileInfo.
func (fileInfo) Sys() any { return nil }

// fileFormat begins the encoding of a File:
//
//	byte      fileFormat; a reader refuses others
//	16 bytes  key
//	varint    time of the last change
//	text      name, node
//	uvarint   size, then 32 bytes for each piece
const fileFormat = 1

// maxFileText bounds the name of a file, and that of its node, bytes.
const maxFileText = 4096

// MarshalBinary implements encoding.BinaryMarshaler. The reference has the secret that opens the file at other members.
func (f File) MarshalBinary() ([]byte, error) {
	r := f.ref
	if r == nil {
		return []byte{}, nil
	}
	b := append(append([]byte{fileFormat}, r.key[:]...), binary.AppendVarint(nil, r.modified)...)
	for _, text := range []string{r.name, r.from} {
		if len(text) > maxFileText {
			return nil, fmt.Errorf("the file name is %d bytes long, and the limit is %d", len(text), maxFileText)
		}
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	b = binary.AppendUvarint(b, uint64(r.contents.Size))
	for _, h := range r.contents.Pieces {
		b = append(b, h[:]...)
	}
	return b, nil
}

var errFileFormat = errors.New("cannot decode a File, because the data is invalid or comes from a newer release: run the same release of filch on both nodes")

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (f *File) UnmarshalBinary(b []byte) error {
	if len(b) == 0 {
		f.ref = nil
		return nil
	}
	r := new(fileRef)
	if len(b) < 1+len(r.key) || b[0] != fileFormat {
		return errFileFormat
	}
	copy(r.key[:], b[1:])
	b = b[1+len(r.key):]
	v, n := binary.Varint(b)
	if n <= 0 {
		return errFileFormat
	}
	r.modified, b = v, b[n:]
	for _, text := range []*string{&r.name, &r.from} {
		length, n := binary.Uvarint(b)
		if n <= 0 || length > maxFileText || length > uint64(len(b)-n) {
			return errFileFormat
		}
		*text, b = string(b[n:n+int(length)]), b[n+int(length):]
	}
	size, n := binary.Uvarint(b)
	b = b[max(n, 0):]
	r.contents.Size = int64(size)
	if n <= 0 || r.contents.Size < 0 || len(b)%len(store.Hash{}) != 0 {
		return errFileFormat
	}
	for ; len(b) > 0; b = b[len(store.Hash{}):] {
		r.contents.Pieces = append(r.contents.Pieces, store.Hash(b))
	}
	if err := r.contents.Check(); err != nil {
		return err
	}
	f.ref = r
	return nil
}
