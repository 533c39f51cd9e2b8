package wire

import (
	"encoding/binary"
	"fmt"
	"io"
)

// Version is the newest protocol version that this release supports.
const Version = 2

// Versions is the inclusive range of protocol versions that a process supports.
type Versions struct{ Oldest, Newest uint8 }

// Spoken is the range that this release supports. A version must stay in the range as long as some release supports
// nothing newer.
var Spoken = Versions{Oldest: 2, Newest: Version}

// Has reports whether v includes a version.
func (v Versions) Has(version uint8) bool { return v.Oldest <= version && version <= v.Newest }

// With returns the newest version in both v and a peer's range, or a *VersionError if they do not overlap. A peer that
// has announced no versions is assumed to support v.Oldest.
func (v Versions) With(theirs Versions) (uint8, error) {
	switch {
	case theirs == Versions{}:
		return v.Oldest, nil
	case theirs.Newest < v.Oldest || v.Newest < theirs.Oldest:
		return 0, &VersionError{Theirs: theirs, Ours: v}
	}
	return min(v.Newest, theirs.Newest), nil
}

// String returns text such as "version 2" or "versions 2 to 3".
func (v Versions) String() string {
	if v.Oldest == v.Newest {
		return fmt.Sprint("version ", v.Newest)
	}
	return fmt.Sprintf("versions %d to %d", v.Oldest, v.Newest)
}

const prefaceMagic = "filch\x00\x00"

// prefaceSize is the size of an encoded Preface, including the magic string and the version. It is equal in all
// versions.
const prefaceSize = len(prefaceMagic) + 1 + 8 + 8

// A Preface begins each direction of a stream. The peer that opens the stream chooses the version, and the other peer
// answers with that version. If it does not support the version, it answers with its newest and closes the stream.
type Preface struct {
	Inc   uint64 // the number of the writer's process, which increases at each restart
	Epoch uint64 // the number of the holder's connection that the stream belongs to, or 0 if there is none
}

// AppendIn appends the preface of a stream in the given version.
func (p Preface) AppendIn(b []byte, version uint8) []byte {
	b = append(b, prefaceMagic...)
	b = append(b, version)
	b = binary.BigEndian.AppendUint64(b, p.Inc)
	return binary.BigEndian.AppendUint64(b, p.Epoch)
}

// A VersionError reports that the peer and this node have no protocol version in common.
type VersionError struct{ Theirs, Ours Versions }

func (v *VersionError) Error() string {
	return fmt.Sprintf("the peer uses %v of the stealing protocol, but this process uses %v: run the same release of filch on both", v.Theirs, v.Ours)
}

// ReadPrefaceIn reads the preface of a stream and returns it with its version. The error is a *VersionError if spoken
// does not include that version.
func ReadPrefaceIn(r io.Reader, spoken Versions) (p Preface, version uint8, err error) {
	var b [prefaceSize]byte
	if _, err := io.ReadFull(r, b[:len(prefaceMagic)+1]); err != nil {
		return p, 0, fmt.Errorf("wire: cannot read the protocol header from the peer: %w", err)
	}
	if string(b[:len(prefaceMagic)]) != prefaceMagic {
		return p, 0, Garbage("the stream does not begin with filch's protocol header")
	}
	version = b[len(prefaceMagic)]
	rest := b[len(prefaceMagic)+1:]
	if !spoken.Has(version) {
		return p, version, &VersionError{Theirs: Versions{version, version}, Ours: spoken}
	}
	if _, err := io.ReadFull(r, rest); err != nil {
		return p, version, fmt.Errorf("wire: cannot read the protocol header from the peer: %w", err)
	}
	return Preface{Inc: binary.BigEndian.Uint64(rest), Epoch: binary.BigEndian.Uint64(rest[8:])}, version, nil
}
