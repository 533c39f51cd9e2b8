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

// A listing is what a home has said of its folder. It does not change, so sandboxes of one folder share it.
//
// Its entries are divided into groups by their paths. A peer asks with a short sum of each group, and the home sends the groups that differ. So a command costs
// a few hundred bytes in a folder of a thousand files, and some ten thousand in one of a hundred thousand, and the home keeps nothing of what its peers have.
type listing struct {
	entries   []view.Entry // in the time of the home, sorted by path
	sum       uint64       // of all
	groupSums []uint16     // their sums
}

const (
	// groupsPerSqrt times the root of the number of entries is the number of groups. Then the sums of the groups and the contents of the few that differ
	// take about as many bytes.
	groupsPerSqrt = 10
	maxGroups     = 1 << 16
)

func newListing(entries []view.Entry) *listing {
	l := &listing{entries: entries}
	l.sum, l.groupSums = checksums(entries, 1+int(groupsPerSqrt*math.Sqrt(float64(len(entries)))))
	return l
}

// groupOf divides paths evenly: FNV-1a.
func groupOf(path string, groups int) int {
	h := uint32(2166136261)
	for i := range len(path) {
		h = (h ^ uint32(path[i])) * 16777619
	}
	return int(h % uint32(groups))
}

// checksums does not depend on the order of the entries.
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

// encodeRequest asks for what differs from l; nil: for all. There is no sum that no list has, so now and then a question for all gets nothing: the next one has another
// sum.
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

// readGroupSums reads a question behind its first byte.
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

// appendDifference adds what a peer with these groups lacks: the sum of all entries, the numbers of the groups that differ, and what is in them.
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

// errListMismatch says that a difference has not led to the home's list: two groups have the same short sum.
var errListMismatch = errors.New("the updated file list differs from the sender's list, so the full list is needed")

// readDifference returns the home's listing. l is what the peer has, or nil.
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
