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
//	list      the sums of the groups that the peer has     list, the time, what the home wants (see wantsNews), the difference: see listing; or failed, why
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
	askList     = 'l'
	askVersions = 'v'
	askHas      = 'h'
	askDescribe = 'd'
	askRead     = 'r'
	askName     = 'n'
	saySame     = '='
	sayList     = 'L'
	sayPieces   = 'P'
	sayBytes    = 'B'
	sayHave     = 'H'
	sayFailed   = '!'
)

// What the home says with a list, in one byte.
const (
	wantsNews  = 1 << iota // it wants to know which large files the peer has
	wantsEnds              // of a file to which a command has only appended it wants what is new
	wantsParts             // of results it wants no holes
	wantsLinks             // of results that are one file it wants the contents once
)

const (
	// largeFile is from which size on, in bytes, a peer asks for the pieces of a file before it fetches them.
	largeFile = 1 << 20

	// beginning is how many bytes of a hash a peer tells its home. The home answers with all of it, which it can know only if it has the file. So
	// no home gets at what others have in the store of the peer.
	beginning = 8

	// maxBeginnings bounds how many a peer tells.
	maxBeginnings = 32
)

// Serve answers a peer until the stream ends. The caller closes the stream.
func (f *Folder) Serve(s io.ReadWriter) error {
	sent, peer := &counted{Writer: s}, ""
	r, w := bufio.NewReader(s), bufio.NewWriterSize(sent, 64<<10)
	for {
		ask, err := r.ReadByte()
		if err != nil {
			return err
		}
		switch ask {
		case askList, askVersions:
			err = f.answerList(r, w, ask == askVersions)
		case askHas:
			if err = f.readNews(r); err == nil {
				err = w.WriteByte(saySame)
			}
		case askDescribe:
			err = f.answerDescribe(r, w)
		case askRead:
			var e view.Entry
			if e, err = readEntry(r); err == nil {
				from, before := time.Now(), sent.n+w.Buffered()
				err = f.answerRead(&e, r, w)
				f.tellSent(peer, e.Path, sent.n+w.Buffered()-before, from)
			}
		case askName:
			peer, err = readText(r, maxPeer)
		case askSeen:
			err = f.see(r, w)
		case askCopy:
			err = f.answerCopy(r, w)
		case askInput:
			err = f.answerInput(r, w)
		case askFile:
			err = f.answerFile(w)
		case askMove:
			err = f.answerMove(r, w)
		case askShow:
			err = f.answerShow(r, w)
		case askInterrupted:
			err = f.answerInterrupted(r, w)
		default:
			err = errCode
		}
		if err == nil && r.Buffered() == 0 { // else answers to the next questions follow
			err = w.Flush()
		}
		if err != nil {
			return err
		}
	}
}

// counted counts the bytes that are written.
type counted struct {
	io.Writer
	n int
}

func (c *counted) Write(b []byte) (int, error) {
	n, err := c.Writer.Write(b)
	c.n += n
	return n, err
}

// WhenSent has call called when a part of a program has gone to a peer: with the name of the peer, how many bytes, and when that began. It comes before Serve.
func (f *Folder) WhenSent(call func(peer string, bytes int, from time.Time)) { f.sent = call }

func (f *Folder) tellSent(peer, at string, bytes int, from time.Time) {
	if f.sent != nil && f.machine != nil && bytes > 0 && peer != "" && path.IsAbs(at) && f.machine.IsInstalled(at) {
		f.sent(peer, bytes, from)
	}
}

func fail(w *bufio.Writer, err error) error {
	text := toProtocolText(err.Error())
	_, err = w.Write(appendText([]byte{sayFailed}, text[:min(len(text), maxError)]))
	return err
}

func (f *Folder) answerList(r *bufio.Reader, w *bufio.Writer, versions bool) error {
	has, err := readGroups(r)
	if err != nil {
		return err
	}
	if f.snapshotOf() != nil { // else programs of the other node would run with them
		return fail(w, errors.New("the job uses a snapshot of another machine's files, so it can run only on Linux nodes that have permission to mount that snapshot"))
	}
	all, err := f.scan.fresh(f.Entries)
	if err != nil {
		return fail(w, err)
	}
	if !versions {
		all = slices.Clone(all)
		for i := range all {
			all[i].Version = 0
		}
	}
	_, err = w.Write(appendDifference(append(binary.AppendVarint([]byte{sayList}, time.Now().UnixNano()), f.locator.wants()|wantsEnds|wantsParts|wantsLinks), all, has))
	return err
}

// readNews takes in what a peer has.
func (f *Folder) readNews(r *bufio.Reader) error {
	peer, err := readText(r, maxPath)
	if err != nil {
		return err
	}
	n, err := binary.ReadUvarint(r)
	if err != nil || n > maxNews {
		return errors.Join(err, errCode)
	}
	files := make([]view.Entry, 0, n)
	for range n {
		e, err := readEntry(r)
		if err != nil {
			return err
		}
		files = append(files, e)
	}
	f.locator.has(core.PeerID(peer), files)
	return nil
}

func (f *Folder) answerDescribe(r *bufio.Reader, w *bufio.Writer) error {
	e, err := readEntry(r)
	if err != nil {
		return err
	}
	peer, err := readText(r, maxPeer)
	if err != nil {
		return err
	}
	answered := false
	err = f.holders.describe(&e, func(found func(store.Hash) error) error { return f.describe(&e, found) }, func(more []store.Hash) error {
		var b []byte
		if !answered {
			answered = true
			others := f.holders.add(&e, peer)
			b = binary.AppendUvarint([]byte{sayPieces}, uint64(len(others)))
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
		return fail(w, cmp.Or(err, errCode))
	}
	return err // in the middle of the answer: the stream ends
}

// describe finds the pieces of a file that is still as e says.
func (f *Folder) describe(e *view.Entry, found func(store.Hash) error) error {
	file, err := f.openIdle(e)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err = f.places.DescribeOpen(file, found); err == nil {
		err = f.isUnchanged(file, e)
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
	if err != nil || n > maxBeginnings {
		return errors.Join(err, errCode)
	}
	has := make([]byte, int(n)*beginning)
	if _, err := io.ReadFull(r, has); err != nil {
		return err
	}
	if part[0] > uint64(e.Size) || part[1] > uint64(e.Size)-part[0] {
		return errCode
	}
	file, err := f.openIdle(e)
	if err == nil && part[1] == uint64(e.Size) && e.Size <= largeFile {
		defer file.Close()
		return f.answerSmall(w, file, e, has)
	}
	if err == nil && part[0] > 0 {
		_, err = file.Seek(int64(part[0]), io.SeekStart)
	}
	if err != nil {
		return fail(w, err)
	}
	defer file.Close()
	if err := w.WriteByte(sayBytes); err != nil {
		return err
	}
	if _, err := io.CopyN(w, file, int64(part[1])); err != nil {
		return err // in the middle of the answer: the stream ends
	}
	if err := f.isUnchanged(file, e); err != nil {
		return fail(w, err)
	}
	return w.WriteByte(saySame)
}

// answerSmall sends a whole file, or which one it is of those that the peer has.
func (f *Folder) answerSmall(w *bufio.Writer, file *os.File, e *view.Entry, has []byte) error {
	data := make([]byte, e.Size)
	_, err := io.ReadFull(file, data)
	if err == nil {
		err = f.isUnchanged(file, e)
	}
	if err != nil {
		return fail(w, err)
	}
	if len(has) > 0 {
		h := sha256.Sum256(data)
		for b := range slices.Chunk(has, beginning) {
			if bytes.Equal(b, h[:beginning]) {
				_, err := w.Write(append([]byte{sayHave}, h[:]...))
				return err
			}
		}
	}
	if err = w.WriteByte(sayBytes); err == nil {
		_, err = w.Write(data)
	}
	if err != nil {
		return err
	}
	return w.WriteByte(saySame)
}
