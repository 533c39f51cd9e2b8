package carry

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// A peer sends a series of requests on a stream, and the home answers them in order. Each message begins with one of
// the bytes below. The home can answer with replyFailed and an error text instead of the replies that are listed. If
// the stream ends in the middle of a reply, the request counts as unanswered.
//
//   - requestList has the checksums of the peer's listing. The answer is replyList, the home's time, a byte of
//     flags such as wantsCachedFiles, and the difference (see listing).
//   - requestVersionedList is like requestList, but the entries include file versions. It requires Place.Checks.
//   - requestCachedFiles has the peer's ID and the large files that it has cached. The answer is replyOK.
//   - requestPieceHashes has an entry and the peer's ID. The answer is replyPieceHashes, the other peers that have
//     requested the file, and the hashes.
//   - requestRead has an entry, a byte range, and prefixes of hashes that the peer has cached. The answer is
//     replyBytes, the data and replyOK. If the file has one of those hashes, it is replyCached and the full hash.
//   - requestPeerName has the peer's name for messages to the user, and gets no answer. A peer begins each
//     stream for files with it.
//
// The other requests are described in query.go, snapshot.go, input.go, streams.go, interrupt.go, compression.go and
// referral.go.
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

// These flags in a replyList tell the peer what the home wants and understands.
const (
	wantsCachedFiles = 1 << iota // the peer should report which large files it has cached
	wantsAppends                 // if a command has only appended to a file, send only the new text
	wantsSparse                  // send result files without their holes
	wantsHardLinks               // send the contents of hard-linked result files only once
	handlesSlowLinks             // the home has feature.SlowLinks
)

const (
	// largeFileSize is the size in bytes from which a peer requests a file's piece hashes before it fetches the pieces.
	largeFileSize = 1 << 20

	// hashPrefixLen is how many bytes of the hash of a cached file a peer reveals to a home. The home answers with the
	// full hash, which it can know only if it has the file. So a home cannot get at files that other homes have left in
	// the peer's store.
	hashPrefixLen = 8

	// maxHashPrefixes limits the hash prefixes in one requestRead.
	maxHashPrefixes = 32
)

// Serve answers the requests of a peer until the stream ends. The caller closes the stream.
func (f *Folder) Serve(s io.ReadWriter) error {
	sent := &reportingWriter{Writer: s, report: f.onSent}
	var referrals referralPermit
	r, w := bufio.NewReader(s), bufio.NewWriterSize(sent, 64<<10)
	for {
		ask, err := r.ReadByte()
		if err != nil {
			return err
		}
		if s := f.servedSnapshot(); s != nil && s.IsClosed() { // the peer connects again, and reaches the reopened snapshot
			return os.ErrClosed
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
				err = f.answerRead(&e, r, w, referrals.take())
			}
		case requestReferrals:
			referrals, err = readReferralRequest(r)
		case requestCompression:
			err = w.Flush()
			w = bufio.NewWriterSize(compressor{sent}, maxChunkSize)
		case requestPeerName:
			sent.peer, err = readText(r, maxPeerNameLen)
		case requestQuery:
			err = f.answerQuery(r, w)
		case requestSnapshot:
			err = f.answerSnapshot(r, w)
		case requestInstalled:
			err = f.answerInstalled(r, w)
		case requestInput:
			err = f.answerInput(r, w)
		case requestInputFile:
			err = f.answerInputFile(w)
		case requestInputSeek:
			err = f.answerInputSeek(r, w)
		case requestOutput:
			err = f.receiveOutput(r, w)
		case requestInterruptedUpload:
			err = f.receiveInterruptedChanges(r, w)
		default:
			err = errProtocol
		}
		if err == nil && r.Buffered() == 0 { // if more requests are waiting, their replies share one flush
			err = w.Flush()
		}
		if err != nil {
			return err
		}
	}
}

// A reportingWriter writes the replies on a stream, and tells the function of WhenSent about them.
type reportingWriter struct {
	io.Writer
	report func(peer string, bytes int, from time.Time) // may be nil
	peer   string                                       // "" unless the peer has given its name
}

func (w *reportingWriter) Write(b []byte) (int, error) {
	if w.report == nil || w.peer == "" {
		return w.Writer.Write(b)
	}
	from := time.Now()
	n, err := w.Writer.Write(b)
	w.report(w.peer, n, from)
	return n, err
}

// WhenSent sets a function that is called after contents or listings were sent to a peer. It gets the peer's name, the
// number of bytes after compression, and the time at which sending began. WhenSent must be called before Serve.
func (f *Folder) WhenSent(call func(peer string, bytes int, from time.Time)) { f.onSent = call }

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
	if f.servedSnapshot() != nil { // in directory mode, the peer's programs would replace the snapshot's
		return writeFailure(w, errors.New("the job uses a snapshot of another machine's files, so it can run only on Linux nodes that have permission to mount that snapshot"))
	}
	all, err := f.scan.freshEntries(f.Entries)
	if err != nil {
		return writeFailure(w, err)
	}
	if !versions {
		all = slices.Clone(all)
		for i := range all {
			all[i].Version = 0
		}
	}
	_, err = w.Write(appendDifference(append(binary.AppendVarint([]byte{replyList}, time.Now().UnixNano()), f.locator.wantsCachedFilesFlag()|wantsAppends|wantsSparse|wantsHardLinks|handlesSlowLinks), all, has))
	return err
}

// readCachedFiles reads a peer's report of its cached files, and passes it to the Locator.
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
	return err // an error in the middle of a reply has to end the stream
}

// hashPieces calls found with the hash of each piece of a file. It fails if the file no longer matches e.
func (f *Folder) hashPieces(e *view.Entry, found func(store.Hash) error) error {
	file, err := f.openIfNotInUse(e)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err = f.pieceHashes.DescribeOpen(file, found); err == nil {
		err = f.checkUnchanged(file, e)
	}
	return err
}

// answerRead answers the rest of a requestRead for the file e. permit is nil unless the peer accepts a referral.
func (f *Folder) answerRead(e *view.Entry, r *bufio.Reader, w *bufio.Writer, permit *referralPermit) error {
	var part [2]uint64 // the offset and the length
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
	file, err := f.openIfNotInUse(e)
	if err != nil {
		return writeFailure(w, err)
	}
	defer file.Close()
	if part[0] > 0 {
		if _, err := file.Seek(int64(part[0]), io.SeekStart); err != nil {
			return writeFailure(w, err)
		}
	}
	isSmallFile := part[1] == uint64(e.Size) && e.Size <= largeFileSize
	if isSmallFile || permit != nil && part[1] <= store.PieceSize {
		return f.answerFromMemory(w, file, e, part[1], has, permit)
	}
	if err := w.WriteByte(replyBytes); err != nil {
		return err
	}
	if _, err := io.CopyN(w, file, int64(part[1])); err != nil {
		return err // an error in the middle of a reply has to end the stream
	}
	if err := f.checkUnchanged(file, e); err != nil {
		return writeFailure(w, err)
	}
	return w.WriteByte(replyOK)
}
