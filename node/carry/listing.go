package carry

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/view"
)

// A listing is the list of a carried directory's files that a peer has received from the home. It is immutable, so the
// sandboxes of one carried directory share it.
//
// The entries are divided into groups by a hash of their paths. To update a listing, the peer sends a short checksum of
// each group, and the home sends the groups that differ. So a command costs a few hundred bytes in a carried directory
// of a thousand files, and some ten thousand bytes in a carried directory of a hundred thousand files. The home keeps
// no state about its peers.
type listing struct {
	entries   []view.Entry // sorted by path, with times by the home's clock
	sum       uint64       // the checksum of all entries
	groupSums []uint16     // the checksum of each group of entries, which are grouped by a hash of their paths
}

const (
	// groupsPerSqrt times the square root of the number of files is the number of groups into which a list of files is
	// divided for incremental updates. With that many, the groups' checksums take about as many bytes as the contents
	// of the few groups that differ.
	groupsPerSqrt = 10
	maxGroups     = 1 << 16
)

func newListing(entries []view.Entry) *listing {
	l := &listing{entries: entries}
	l.sum, l.groupSums = checksums(entries, 1+int(groupsPerSqrt*math.Sqrt(float64(len(entries)))))
	return l
}

// groupOf returns the index of the group to which a path belongs in a list of files (see listing). It uses FNV-1a to
// spread paths evenly.
func groupOf(path string, groups int) int {
	h := uint32(2166136261)
	for i := range len(path) {
		h = (h ^ uint32(path[i])) * 16777619
	}
	return int(h % uint32(groups))
}

// checksums returns the checksum of all entries, and that of each group of entries (see groupOf). They do not depend on
// the order of the entries.
func checksums(entries []view.Entry, groups int) (sum uint64, by []uint16) {
	by = make([]uint16, groups)
	var b []byte
	for i := range entries {
		b = appendEntry(b[:0], &entries[i])
		one := sha256.Sum256(b)
		sum += binary.LittleEndian.Uint64(one[:])
		by[groupOf(entries[i].Path, groups)] += binary.LittleEndian.Uint16(one[8:])
	}
	return sum, by
}

// encodeRequest returns a request for the differences from l. If l is nil, it requests the full list by sending one
// random checksum. That checksum occasionally matches by chance, and the caller then retries with a new one.
func (l *listing) encodeRequest() []byte {
	if l == nil {
		return binary.LittleEndian.AppendUint16([]byte{requestList, 1}, uint16(rand.Uint32()))
	}
	b := binary.AppendUvarint([]byte{requestList}, uint64(len(l.groupSums)))
	for _, sum := range l.groupSums {
		b = binary.LittleEndian.AppendUint16(b, sum)
	}
	return b
}

// readGroupSums reads the checksums of groups of files (see listing) from a request for the list of files, after its
// first byte.
func readGroupSums(r *bufio.Reader) ([]uint16, error) {
	n, err := binary.ReadUvarint(r)
	if err == nil && (n < 1 || n > maxGroups) {
		err = errProtocol
	}
	if err != nil {
		return nil, err
	}
	groups := make([]uint16, n)
	return groups, binary.Read(r, binary.LittleEndian, groups)
}

// appendDifference appends the reply for a peer that has the group checksums in has. The reply holds the checksum of
// all entries, the numbers of the groups that differ, and the entries of these groups.
func appendDifference(b []byte, entries []view.Entry, has []uint16) []byte {
	sum, groups := checksums(entries, len(has))
	b = binary.LittleEndian.AppendUint64(b, sum)
	var differ []int
	for i := range groups {
		if groups[i] != has[i] {
			differ = append(differ, i)
		}
	}
	b = binary.AppendUvarint(b, uint64(len(differ)))
	for _, i := range differ {
		b = binary.AppendUvarint(b, uint64(i))
	}
	var list []byte
	n := uint64(0)
	for i := range entries {
		if _, ok := slices.BinarySearch(differ, groupOf(entries[i].Path, len(has))); ok {
			list = appendEntry(list, &entries[i])
			n++
		}
	}
	return append(binary.AppendUvarint(b, n), list...)
}

// errListMismatch means that an incremental update did not produce the home's list of files, because a changed group of
// files had the same short checksum as before.
var errListMismatch = errors.New("the updated file list differs from the sender's list, so the full list is needed")

// readDifference reads the output of appendDifference, and returns the listing that results from applying it to l. l
// may be nil.
func (l *listing) readDifference(r *bufio.Reader) (*listing, error) {
	var sum uint64
	if err := binary.Read(r, binary.LittleEndian, &sum); err != nil {
		return nil, err
	}
	n, err := binary.ReadUvarint(r)
	groups := 1
	if l != nil {
		groups = len(l.groupSums)
	}
	if err != nil || n > uint64(groups) {
		return nil, errors.Join(err, errProtocol)
	}
	differ := make([]bool, groups)
	for range n {
		i, err := binary.ReadUvarint(r)
		if err != nil || i >= uint64(groups) {
			return nil, errors.Join(err, errProtocol)
		}
		differ[i] = true
	}
	if n, err = binary.ReadUvarint(r); err != nil || n > maxEntries {
		return nil, errors.Join(err, errProtocol)
	}
	if l != nil && sum == l.sum && n == 0 {
		return l, nil
	}
	var all []view.Entry
	if l != nil {
		for i := range l.entries {
			if !differ[groupOf(l.entries[i].Path, groups)] {
				all = append(all, l.entries[i])
			}
		}
	}
	for range n {
		e, err := readEntry(r)
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	slices.SortFunc(all, func(a, b view.Entry) int { return strings.Compare(a.Path, b.Path) })
	if made := newListing(all); made.sum == sum {
		return made, nil
	}
	return nil, errListMismatch
}
