package carry

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/snapshot"
	"github.com/filchsched/filch/node/store"
)

const (
	maxPathLen  = 4096
	maxErrorLen = 1024
)

var errProtocol = errors.New("the other node sent invalid data while transferring files")

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendEntry(b []byte, e *view.Entry) []byte {
	mode := e.Mode
	if e.Version != 0 {
		mode |= modeHasVersion
	}
	b = binary.AppendUvarint(appendText(b, e.Path), uint64(mode))
	b = binary.AppendVarint(binary.AppendUvarint(b, uint64(e.Size)), e.MTime)
	if b = appendText(b, e.Link); e.Version != 0 {
		b = binary.LittleEndian.AppendUint64(b, e.Version)
	}
	return b
}

// modeHasVersion is set in the encoded mode of an entry that ends with its version. Only peers that have sent
// requestVersionedList receive such entries and send them back.
const modeHasVersion fs.FileMode = 1 << 15

func readText(r *bufio.Reader, most int) (string, error) {
	n, err := binary.ReadUvarint(r)
	if err == nil && n > uint64(most) {
		err = fmt.Errorf("%w: a string of %d bytes is too long", errProtocol, n)
	}
	if err != nil {
		return "", err
	}
	b := make([]byte, n)
	_, err = io.ReadFull(r, b)
	return string(b), err
}

func readEntry(r *bufio.Reader) (e view.Entry, err error) {
	if e.Path, err = readText(r, maxPathLen); err != nil {
		return e, err
	}
	if e.Path != "" && path.Clean(filepath.ToSlash(e.Path)) != e.Path {
		// Otherwise ".git/./hooks" would not be recognized as Secret.
		return e, fmt.Errorf("%w: the path %q has redundant parts, such as ./ or a doubled slash", errProtocol, e.Path)
	}
	mode, err := binary.ReadUvarint(r)
	if err != nil {
		return e, err
	}
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return e, err
	}
	e.Mode, e.Size = fs.FileMode(mode), int64(size)
	e.Mode &= fs.ModeType | fs.ModeAppend | modeSparse | modeOnlyIfIdle | resultFlags | chmodBits(e.Mode)
	if e.Size < 0 || mode>>32 != 0 {
		return e, fmt.Errorf("%w: the file %q has an invalid mode or size (%d bytes)", errProtocol, e.Path, size)
	}
	if e.MTime, err = binary.ReadVarint(r); err != nil {
		return e, err
	}
	if e.Link, err = readText(r, maxPathLen); err == nil && fs.FileMode(mode)&modeHasVersion != 0 {
		err = binary.Read(r, binary.LittleEndian, &e.Version)
	}
	return e, err
}

// A remoteError is an error that the home has sent instead of an answer.
type remoteError struct {
	text string
	kind error // a key of protocolErrorTexts, or nil
}

func (f *remoteError) Error() string { return f.text }

// Is recognizes the errors for a file that is unreadable, changed, in use, not shared with peers, or not in a snapshot.
// A file that the home may not read must not pass for one that this node may not read.
func (f *remoteError) Is(target error) bool {
	if f.kind == fs.ErrPermission {
		return target == files.ErrUnreadable
	}
	return target == f.kind
}

// protocolErrorTexts holds the texts that stand for errors between nodes. A replyFailed has no room for a code, so these
// texts serve as codes, and must not change. They are never shown, and the errors themselves may be reworded.
var protocolErrorTexts = map[error]string{
	errChanged:          "it has changed since the command began",
	errInUse:            "the file is locked or open for writing in another process",
	fs.ErrPermission:    "permission denied",
	machine.ErrChanged:  "it has changed since it was listed",
	machine.ErrWithheld: "it does not travel: name it with --show, or run the command at home",
	snapshot.ErrAway:    cause.ReleasedOnlyAtOrigin,
	store.ErrChanged:    "the file has changed meanwhile: start the task again",
}

// toProtocolText returns the text that is sent to another node for an error message.
func toProtocolText(message string) string {
	message = strings.ReplaceAll(message, cause.OnlyAtOrigin, cause.ReleasedOnlyAtOrigin) // it need not come last
	for err, text := range protocolErrorTexts {
		if before, ok := strings.CutSuffix(message, err.Error()); ok {
			return before + text
		}
	}
	return message
}

// parseRemoteError is the inverse of toProtocolText.
func parseRemoteError(received string) *remoteError {
	if strings.Contains(received, cause.ReleasedOnlyAtOrigin) {
		return &remoteError{cause.Reword(received), snapshot.ErrAway}
	}
	for err, text := range protocolErrorTexts {
		if before, ok := strings.CutSuffix(received, text); ok {
			return &remoteError{before + err.Error(), err}
		}
	}
	return &remoteError{text: received}
}
