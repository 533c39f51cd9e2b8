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
	"github.com/filchsched/filch/node/machine"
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
type remoteError struct{ text string }

func (f *remoteError) Error() string { return f.text }

// Is recognizes by their text the errors for a file that is unreadable, changed, in use, or not shared with peers.
func (f *remoteError) Is(target error) bool {
	switch target {
	case files.ErrUnreadable:
		target = fs.ErrPermission
	case errInUse, errChanged, machine.ErrChanged, machine.ErrWithheld, store.ErrChanged:
	default:
		return false
	}
	return strings.HasSuffix(f.text, target.Error())
}

// protocolErrorTexts holds the texts that stand for errors between nodes. Released nodes recognize these errors by the end
// of a remoteError's text, so the texts must not change.
var protocolErrorTexts = map[error]string{
	errChanged:          "it has changed since the command began",
	machine.ErrChanged:  "it has changed since it was listed",
	machine.ErrWithheld: "it does not travel: name it with --show, or run the command at home",
}

// toProtocolText returns the text that is sent to another node for an error message.
func toProtocolText(message string) string {
	for err, text := range protocolErrorTexts {
		if before, ok := strings.CutSuffix(message, err.Error()); ok {
			return before + text
		}
	}
	return message
}

// fromProtocolText is the inverse of toProtocolText.
func fromProtocolText(received string) string {
	for err, text := range protocolErrorTexts {
		if before, ok := strings.CutSuffix(received, text); ok {
			return before + err.Error()
		}
	}
	return received
}
