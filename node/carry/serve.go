package carry

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// What a peer asks on a stream, one question after the other, and how the home answers:
//
//	list      the sums of the groups that the peer has     list, the time, what the home wants (see wantsCachedFiles), the difference: see listing; or failed, why
//	versions  as list                                      as list, with the version of each file. Only for a home with Place.Checks
//	has       the name of the peer, large files there       same
//	describe  an entry, the name of the peer               pieces, the names of other peers that have them, their hashes; or failed, why
//	read      an entry, a part of it, and the beginnings   bytes, those of the part, same; or have, the hash, if the file is one of these; or failed, why.
//	          of hashes that the peer has                  A stream that ends has no answer
//	seen      see seen.go                                  likewise
//	copy      see snapshot.go                              likewise
//	name      that of the peer, for the user               none: a peer that sees all of the home's machine begins each stream with it
//	input     see input.go                                 likewise
//	show      see streams.go                               likewise
//	interrupted, see interrupt.go
const (
	requestList          = 'l'
	requestVersionedList = 'v'
	requestCachedFiles   = 'h'
	requestPieceHashes   = 'd'
	requestRead          = 'r'
	requestPeerName      = 'n'
	replyOK              = '='
	replyList            = 'L'
	replyPieceHashes     = 'P'
	replyBytes           = 'B'
	replyCached          = 'H'
	replyFailed          = '!'
)

// What the home says with a list, in one byte.
const (
	wantsCachedFiles = 1 << iota // it wants to know which large files the peer has
	wantsAppends                 // of a file to which a command has only appended it wants what is new
	wantsSparse                  // of results it wants no holes
	wantsHardLinks               // of results that are one file it wants the contents once
)

const (
	// largeFileSize is from which size on, in bytes, a peer asks for the pieces of a file before it fetches them.
	largeFileSize = 1 << 20

	// hashPrefixLen is how many bytes of a hash a peer tells its home. The home answers with all of it, which it can know only if it has the file. So
	// no home gets at what others have in the store of the peer.
	hashPrefixLen = 8

	// maxHashPrefixes bounds how many a peer tells.
	maxHashPrefixes = 32
)

// Serve answers a peer until the stream ends. The caller closes the stream.
func (f *Folder) Serve(s io.ReadWriter) error {
	sent, peer := &countingWriter{Writer: s}, ""
	r, w := bufio.NewReader(s), bufio.NewWriterSize(sent, 64<<10)
	for {
		ask, err := r.ReadByte()
		if err != nil {
			return err
		}
		switch ask {
		case requestList, requestVersionedList:
			err = f.answerList(r, w, ask == requestVersionedList)
		case requestCachedFiles:
			if err = f.readCachedFiles(r); err == nil {
				err = w.WriteByte(replyOK)
			}
		case requestPieceHashes:
			err = f.answerPieceHashes(r, w)
		case requestRead:
			var e view.Entry
			if e, err = readEntry(r); err == nil {
				from, before := time.Now(), sent.n+w.Buffered()
				err = f.answerRead(&e, r, w)
				f.notifySent(peer, e.Path, sent.n+w.Buffered()-before, from)
			}
		case requestPeerName:
			peer, err = readText(r, maxPeerNameLen)
		case requestQuery:
			err = f.answerQuery(r, w)
		case requestSnapshot:
			err = f.answerSnapshot(r, w)
		case requestInput:
			err = f.answerInput(r, w)
		case requestInputFile:
			err = f.answerInputFile(w)
		case requestInputSeek:
			err = f.answerInputSeek(r, w)
		case requestOutput:
			err = f.answerShow(r, w)
		case requestInterrupted:
			err = f.answerInterrupted(r, w)
		default:
			err = errProtocol
		}
		if err == nil && r.Buffered() == 0 { // else answers to the next questions follow
			err = w.Flush()
		}
		if err != nil {
			return err
		}
	}
}

// countingWriter counts the bytes that are written.
type countingWriter struct {
	io.Writer
	n int
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.Writer.Write(b)
	c.n += n
	return n, err
}

// WhenSent has call called when a part of a program has gone to a peer: with the name of the peer, how many bytes, and when that began. It comes before Serve.
func (f *Folder) WhenSent(call func(peer string, bytes int, from time.Time)) { f.onSent = call }

func (f *Folder) notifySent(peer, at string, bytes int, from time.Time) {
	if f.onSent != nil && f.machine != nil && bytes > 0 && peer != "" && path.IsAbs(at) && f.machine.IsInstalled(at) {
		f.onSent(peer, bytes, from)
	}
}

func writeFailure(w *bufio.Writer, err error) error {
	text := toProtocolText(err.Error())
	_, err = w.Write(appendText([]byte{replyFailed}, text[:min(len(text), maxErrorLen)]))
	return err
}

func (f *Folder) answerList(r *bufio.Reader, w *bufio.Writer, versions bool) error {
	has, err := readGroupSums(r)
	if err != nil {
		return err
	}
	if f.snapshotOf() != nil { // else programs of the other node would run with them
		return writeFailure(w, errors.New("the job uses a snapshot of another machine's files, so it can run only on Linux nodes that have permission to mount that snapshot"))
	}
	all, err := f.scan.fresh(f.Entries)
	if err != nil {
		return writeFailure(w, err)
	}
	if !versions {
		all = slices.Clone(all)
		for i := range all {
			all[i].Version = 0
		}
	}
	_, err = w.Write(appendDifference(append(binary.AppendVarint([]byte{replyList}, time.Now().UnixNano()), f.locator.wantsFlag()|wantsAppends|wantsSparse|wantsHardLinks), all, has))
	return err
}

// readCachedFiles takes in what a peer has.
func (f *Folder) readCachedFiles(r *bufio.Reader) error {
	peer, err := readText(r, maxPathLen)
	if err != nil {
		return err
	}
	n, err := binary.ReadUvarint(r)
	if err != nil || n > maxReportedFiles {
		return errors.Join(err, errProtocol)
	}
	files := make([]view.Entry, 0, n)
	for range n {
		e, err := readEntry(r)
		if err != nil {
			return err
		}
		files = append(files, e)
	}
	f.locator.recordCached(core.PeerID(peer), files)
	return nil
}

func (f *Folder) answerPieceHashes(r *bufio.Reader, w *bufio.Writer) error {
	e, err := readEntry(r)
	if err != nil {
		return err
	}
	peer, err := readText(r, maxPeerNameLen)
	if err != nil {
		return err
	}
	answered := false
	err = f.seeders.streamHashes(&e, func(found func(store.Hash) error) error { return f.hashPieces(&e, found) }, func(more []store.Hash) error {
		var b []byte
		if !answered {
			answered = true
			others := f.seeders.addPeer(&e, peer)
			b = binary.AppendUvarint([]byte{replyPieceHashes}, uint64(len(others)))
			for _, other := range others {
				b = appendText(b, other)
			}
		}
		for _, h := range more {
			b = append(b, h[:]...)
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
		return w.Flush()
	})
	if !answered {
		return writeFailure(w, cmp.Or(err, errProtocol))
	}
	return err // in the middle of the answer: the stream ends
}

// hashPieces finds the pieces of a file that is still as e says.
func (f *Folder) hashPieces(e *view.Entry, found func(store.Hash) error) error {
	file, err := f.openIdle(e)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err = f.pieceHashes.DescribeOpen(file, found); err == nil {
		err = f.checkUnchanged(file, e)
	}
	return err
}

func (f *Folder) answerRead(e *view.Entry, r *bufio.Reader, w *bufio.Writer) error {
	var part [2]uint64 // where it begins, and its length
	for i := range part {
		n, err := binary.ReadUvarint(r)
		if err != nil {
			return err
		}
		part[i] = n
	}
	n, err := r.ReadByte()
	if err != nil || n > maxHashPrefixes {
		return errors.Join(err, errProtocol)
	}
	has := make([]byte, int(n)*hashPrefixLen)
	if _, err := io.ReadFull(r, has); err != nil {
		return err
	}
	if part[0] > uint64(e.Size) || part[1] > uint64(e.Size)-part[0] {
		return errProtocol
	}
	file, err := f.openIdle(e)
	if err == nil && part[1] == uint64(e.Size) && e.Size <= largeFileSize {
		defer file.Close()
		return f.answerSmallRead(w, file, e, has)
	}
	if err == nil && part[0] > 0 {
		_, err = file.Seek(int64(part[0]), io.SeekStart)
	}
	if err != nil {
		return writeFailure(w, err)
	}
	defer file.Close()
	if err := w.WriteByte(replyBytes); err != nil {
		return err
	}
	if _, err := io.CopyN(w, file, int64(part[1])); err != nil {
		return err // in the middle of the answer: the stream ends
	}
	if err := f.checkUnchanged(file, e); err != nil {
		return writeFailure(w, err)
	}
	return w.WriteByte(replyOK)
}

// answerSmallRead sends a whole file, or which one it is of those that the peer has.
func (f *Folder) answerSmallRead(w *bufio.Writer, file *os.File, e *view.Entry, has []byte) error {
	data := make([]byte, e.Size)
	_, err := io.ReadFull(file, data)
	if err == nil {
		err = f.checkUnchanged(file, e)
	}
	if err != nil {
		return writeFailure(w, err)
	}
	if len(has) > 0 {
		h := sha256.Sum256(data)
		for b := range slices.Chunk(has, hashPrefixLen) {
			if bytes.Equal(b, h[:hashPrefixLen]) {
				_, err := w.Write(append([]byte{replyCached}, h[:]...))
				return err
			}
		}
	}
	if err = w.WriteByte(replyBytes); err == nil {
		_, err = w.Write(data)
	}
	if err != nil {
		return err
	}
	return w.WriteByte(replyOK)
}
