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

// A File is a reference to a read-only file that typed functions can take and return, either directly or anywhere
// inside a value. Create one with [Node.ShareFile] or [Node.NewFile]. A call sends only the reference, which takes a
// few hundred bytes plus 32 bytes for each 4 MiB of contents. When a function opens the file, its node fetches the
// contents from the nearest member that has them, once for all calls.
//
// A File is a small value that may be copied and used concurrently. The node retains the contents until the last copy
// of the File is garbage collected, or until [File.Release] is called. If a function returns a File, the contents are
// on the caller's node before the call returns. The Files of [Durable] calls survive a restart, and are retained for as
// long as the node remembers the job.
type File struct{ ref *fileRef }

// A fileRef is the part of a File that is sent to other nodes. It is immutable once a File points to it.
type fileRef struct {
	key         pieces.Key // the secret with which members request the contents
	name        string
	modified    int64 // nanoseconds since 1970
	contents    store.File
	servingNode string // the peer ID of the node that serves the contents

	localNode *Node // the node in this process that has the contents; if nil, Open uses its context's node
}

// ErrNoFile is the error for opening the zero File.
var ErrNoFile = errors.New("the File is uninitialized: create it with ShareFile or NewFile")

// ShareFile returns a File for the file at path. It reads the file once to hash it, but does not copy it. The file must
// not be modified while it is shared. Otherwise, a call that opens it fails with a *TaskError that reports the change.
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

// NewFile reads r until EOF and returns a File with that name and those contents. The contents are saved in the node's
// store, which may use up to a tenth of its disk. Inside a function, use [Here] to get the node.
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

// newFile assigns a random key to a file that this node has, and starts sharing the file.
func (k *fileTable) newFile(r fileRef, kept *fileEntry) File {
	rand.Read(r.key[:]) // never fails
	k.addFile(&r, kept)
	return File{&r}
}

// Name returns the name that was passed to NewFile, or the last element of the path that was passed to ShareFile. It
// returns "" for the zero File.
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

// ID returns a hash of the contents. Files with equal contents have the same ID on every node and in every process, so
// use it as the key when you cache data derived from a file, such as a parsed table. The File itself is not a suitable
// key, because each call may get a copy that compares unequal. ID returns "" for the zero File.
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

// String returns the file's name and size.
func (f File) String() string { return fmt.Sprintf("%s (%d bytes)", f.Name(), f.Size()) }

// Open opens the contents for reading. The caller must close the reader.
//
// Inside a function, pass the function's context. The first Open on a node fetches the contents, and lends the core to
// other work in the meantime. Outside a function, the File must have been created by this process or returned to it by
// a call.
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

// Release frees the contents immediately on the node that created the File or received it as a result. It affects all
// copies of the File, so calls that open it later may fail. It does nothing if a Durable call uses the File. Calling
// Release is optional, because the contents are also freed when the File is garbage collected.
func (f File) Release() {
	if f.ref != nil && f.ref.localNode != nil {
		f.ref.localNode.files.dropFile(f.ref.key)
	}
}

// A FileReader reads the contents of a [File]. It implements fs.File, io.Seeker and io.ReaderAt. ReadAt may be called
// concurrently.
type FileReader struct {
	*io.SectionReader
	ref     *fileRef
	release func() error // may be called several times
}

// newFileReader returns a reader that calls release when it is closed or garbage collected.
func newFileReader(ref *fileRef, r io.ReaderAt, release func() error) *FileReader {
	release = sync.OnceValue(release)
	open := &openContents{r}
	runtime.AddCleanup(open, func(release func() error) { _ = release() }, release)
	return &FileReader{io.NewSectionReader(open, 0, ref.contents.Size), ref, release}
}

// An openContents wraps the contents of an open File, and has the cleanup that releases them. It becomes unreachable
// when no FileReader refers to it and no read is in progress.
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

// fileInfo implements fs.FileInfo for a File.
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

// fileFormat is the version number at the start of an encoded File. The encoding is:
//
//	byte      fileFormat; a decoder refuses other values
//	16 bytes  the key
//	varint    the modification time
//	text      the name, then the peer ID of the source, each preceded by its length
//	uvarint   the size, followed by a 32-byte hash for each piece
const fileFormat = 1

// maxFileFieldLen limits the length of a file's name and of its source's peer ID, in bytes.
const maxFileFieldLen = 4096

// MarshalBinary implements encoding.BinaryMarshaler. The encoding contains the secret key with which members can fetch
// the contents.
func (f File) MarshalBinary() ([]byte, error) {
	r := f.ref
	if r == nil {
		return []byte{}, nil
	}
	b := append(append([]byte{fileFormat}, r.key[:]...), binary.AppendVarint(nil, r.modified)...)
	for _, text := range []string{r.name, r.servingNode} {
		if len(text) > maxFileFieldLen {
			return nil, fmt.Errorf("the file name is %d bytes long, and the limit is %d", len(text), maxFileFieldLen)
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
	for _, text := range []*string{&r.name, &r.servingNode} {
		length, n := binary.Uvarint(b)
		if n <= 0 || length > maxFileFieldLen || length > uint64(len(b)-n) {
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
