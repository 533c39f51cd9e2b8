package journal

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"
	"syscall"
)

// A part is one of the journal's log or snapshot files.
type part struct {
	name   string
	size   int64
	number uint64 // a log's first record, or the first record after a snapshot
	count  uint64 // number of records in a snapshot
}

// maxDamaged is the number of damaged files to keep. The oldest are deleted first.
const maxDamaged = 8

// parts returns the newest snapshot (or nil), the logs that follow it, and the names of obsolete files.
func parts(all []fs.FileInfo) (snapshot *part, logs []part, old []string) {
	var broken []string
	for _, info := range all {
		name := info.Name()
		number, count, ok := parseName(name)
		p := part{name, info.Size(), number, count}
		switch {
		case name == unfinished:
			old = append(old, name)
		case strings.HasSuffix(name, damaged):
			broken = append(broken, name)
		case !ok: // not a log or snapshot
		case !isSnapshot(name):
			logs = append(logs, p)
		default:
			if snapshot != nil {
				old = append(old, snapshot.name)
			}
			snapshot = &p
		}
	}
	for snapshot != nil && len(logs) > 0 && logs[0].number < snapshot.number {
		old = append(old, logs[0].name)
		logs = logs[1:]
	}
	return snapshot, logs, append(old, broken[:max(0, len(broken)-maxDamaged)]...)
}

// A replay reads the parts in order.
type replay struct {
	files  files
	record func([]byte)
	lost   func(error)
	next   uint64 // number of the next record
	last   string // the file that is being read, or was read last
	kept   bool   // last has been reported as damaged and kept for inspection
	over   bool   // the consumer has stopped reading
}

var errOver = errors.New("reading the journal was stopped early, because no more records are needed")

// Read yields the records in dir, as Open does. Each record is valid until the next one is yielded. The journal may be
// open at the time, in which case concurrently appended records may be omitted. Read calls lost for damaged records.
func Read(dir string, lost func(error)) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		synced := parseMark(folder(dir).marked()) // read the mark first, because an open Log may advance it
		all, err := folder(dir).list()
		if err == nil {
			snapshot, logs, _ := parts(all)
			r := replay{files: folder(dir), lost: lost}
			r.record = func(b []byte) { r.over = !yield(b, nil) }
			err = r.all(snapshot, logs, synced)
		}
		if err != nil && !errors.Is(err, errOver) {
			yield(nil, fmt.Errorf("journal: %s: %w", dir, err))
		}
	}
}

// all replays the snapshot and the logs. The records before number synced are known to have been durable.
func (r *replay) all(snapshot *part, logs []part, synced uint64) error {
	if snapshot != nil {
		if err := r.part(*snapshot, snapshot.count); err != nil {
			return err
		}
		r.missing(snapshot.count)
		r.next = snapshot.number
	}
	for i, p := range logs {
		r.missing(p.number)
		end := uint64(maxNumber)
		if i+1 < len(logs) {
			end = logs[i+1].number // this file's records from that number on were rejected
		}
		if err := r.part(p, end); err != nil {
			return err
		}
	}
	r.missing(synced)
	return nil
}

// part replays the records in p whose numbers are below end.
func (r *replay) part(p part, end uint64) error {
	r.last, r.kept = p.name, false
	f, err := r.files.open(p.name)
	if errors.Is(err, syscall.EIO) {
		r.report(err.Error())
		return nil
	} else if err != nil {
		return err // such as wrong permissions or too many open files; no data is lost
	}
	defer f.Close()
	disk := &survivor{f: f, size: p.size}
	s := scanner{r: bufio.NewReaderSize(disk, int(min(p.size, headLen+maxPayload)))}
	for {
		h, payload, ok := s.next()
		if !ok {
			break
		}
		if h.format != format {
			return fmt.Errorf("%s has format %d, but this version of filch reads only format %d: use the newer filch that wrote it, or move the file away", p.name, h.format, format)
		}
		if h.number >= end {
			break
		}
		r.missing(h.number)
		if h.number < r.next {
			continue // stale data from an older file
		}
		for b := range records(payload) {
			if r.next == end {
				break
			}
			r.record(b)
			r.next++
			if r.over {
				return errOver
			}
		}
	}
	switch {
	case r.kept: // already reported
	case disk.err != nil:
		r.report(disk.err.Error())
	case s.tail > headLen+maxPayload:
		r.report(fmt.Sprintf("the last %d bytes are damaged", s.tail)) // too long for a torn write
	}
	return nil
}

// missing reports the records from r.next up to number as lost, if there are any, and skips them.
func (r *replay) missing(number uint64) {
	switch n := number - r.next; {
	case r.next >= number:
		return
	case n == 1:
		r.report(fmt.Sprintf("record %d is damaged or missing", r.next))
	default:
		r.report(fmt.Sprintf("%d records from number %d on are damaged or missing", n, r.next))
	}
	r.next = number
}

// report reports damage in the current file, and preserves the file under another name. The file is not preserved if
// the disk is full or does not support hard links.
func (r *replay) report(what string) {
	if r.last == "" {
		r.lost(fmt.Errorf("journal: %s", what))
		return
	}
	if !r.kept {
		r.kept = true
		_ = r.files.link(r.last, r.last+damaged)
	}
	r.lost(fmt.Errorf("journal: %s: %s", r.last, what))
}

// A survivor reads a file to its end despite read errors. It returns zeros for unreadable blocks.
type survivor struct {
	f        io.ReaderAt
	at, size int64
	err      error // the first read error
}

const diskBlock = 4 << 10

func (s *survivor) Read(p []byte) (int, error) {
	if s.at >= s.size {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), s.size-s.at)]
	n, err := s.f.ReadAt(p, s.at)
	if n == 0 && len(p) > 0 {
		s.err = cmp.Or(s.err, err)
		n = min(len(p), int(diskBlock-s.at%diskBlock))
		clear(p[:n])
	}
	s.at += int64(n)
	return n, nil
}
