// Package parts keeps the files of a job with copies at several members, so that the job can go on with them at another node.
//
// A part is a file that never changes, named by its SHA-256. The parts of one job are a set. This package does not know what is in them, or which of them count: the job's
// log names them (package copies), and is written only when more than half of the job's nodes have what it names. So each majority that can take the job has all parts.
//
//	home      adds parts, and a Feed offers them to each member in order
//	member    keeps a set for each home that has offered it, and asks these now and then whether they need it
//	taker     gathers the parts from the members that answer, checks each, and is a home from then on
//
// A member deletes a set when no home needs it. Since the member asks, that also happens if it was absent when the job ended.
//
// # On disk
//
// Format 1 has a folder for each set, with a file for each part, named by the sum in hexadecimal, and an empty file "for-ID" for each home.
//
// # Rejected
//
//   - Contents as records of the job's log: a taker reads these into memory, and the questions that carry them are the heartbeat of the job.
//   - A mirror of the home's folder: a member would have to change many files at once, and only for outcomes that were recorded.
package parts

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/steal"
)

// A Part names a file by its contents.
type Part struct {
	Sum  [sha256.Size]byte `msgpack:"s"`
	Size int64             `msgpack:"n"` // bytes
}

// Config is what a Store needs of its node. The functions are called concurrently, and without any lock of the Store.
type Config struct {
	Dir     string // for the sets; it is made with the first one
	Network steal.Network
	Log     *slog.Logger
	Accepts bool                   // the node keeps sets for others
	Name    func(id string) string // of a node, for people
	// Full returns why so many more bytes have no room here; "": they have.
	Full func(bytes int64) string
	// Needs reports whether this node is the home of a job that needs a set.
	Needs func(set string) bool
	// Replaced reports whether a home that does not answer cannot need a set any more. It has offered the set last at a time.
	Replaced func(ctx context.Context, set, home string, offered time.Time) bool
	// Changed is called when Size, or Lacks of a Feed, may return something else.
	Changed func()
}

// A Store has the sets on a node: those of its own jobs, and those that it keeps for others. Its methods may be called concurrently.
type Store struct {
	Config
	ctx  context.Context // of feeds, for which Run waits
	stop context.CancelFunc
	wait sync.WaitGroup
	look chan struct{} // has a value when a set may not be needed any more

	mu   sync.Mutex
	sets map[string]*set // guarded by mu, with their fields
}

// A set is on the disk.
type set struct {
	parts  map[Part]bool
	size   int64
	homes  map[string]time.Time // that have offered it, and when they did so last
	offers int                  // that are under way
}

const (
	formatDir  = "1" // in Config.Dir
	homePrefix = "for-"

	// askEvery is how often a member asks the homes of its sets whether they need these.
	askEvery = 10 * time.Second
	// maxSets bounds the sets on a node, as package copies bounds the logs.
	maxSets = 2048
)

// Open finds the sets that earlier processes have left.
func Open(c Config) *Store {
	s := &Store{Config: c, sets: make(map[string]*set), look: make(chan struct{}, 1)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	all, _ := os.ReadDir(s.folder(""))
	for _, d := range all {
		of := s.set(d.Name())
		files, _ := os.ReadDir(s.folder(d.Name()))
		for _, f := range files {
			info, err := f.Info()
			if err != nil {
				continue
			}
			sum, err := hex.DecodeString(f.Name())
			if home, ok := strings.CutPrefix(f.Name(), homePrefix); ok {
				of.homes[home] = info.ModTime()
			} else if err == nil && len(sum) == sha256.Size {
				of.add(Part{[sha256.Size]byte(sum), info.Size()})
			} else { // it was on its way
				_ = os.Remove(filepath.Join(s.folder(d.Name()), f.Name()))
			}
		}
	}
	return s
}

func (s *Store) folder(set string) string { return filepath.Join(s.Dir, formatDir, set) }

// Path returns the file of a part. The caller may read it, or link it, while Config.Needs reports the set.
func (s *Store) Path(set string, p Part) string {
	return filepath.Join(s.folder(set), hex.EncodeToString(p.Sum[:]))
}

// set returns the set of a name, which it makes if need be. s.mu is held.
func (s *Store) set(name string) *set {
	if s.sets[name] == nil {
		s.sets[name] = &set{parts: make(map[Part]bool), homes: make(map[string]time.Time)}
	}
	return s.sets[name]
}

func (of *set) add(p Part) {
	if !of.parts[p] {
		of.parts[p] = true
		of.size += p.Size
	}
}

// Size returns how many bytes all sets take. A nil Store has none.
func (s *Store) Size() (bytes int64) {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, of := range s.sets {
		bytes += of.size
	}
	return bytes
}

// lacks returns the parts that are not here, and their size in bytes.
func (s *Store) lacks(set string, all []Part) (lacked []Part, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range all {
		if of := s.sets[set]; of == nil || !of.parts[p] {
			lacked, bytes = append(lacked, p), bytes+p.Size
		}
	}
	return lacked, bytes
}

// Add makes a part of what write writes. The part survives a power failure when Add returns nil.
func (s *Store) Add(set string, write func(io.Writer) error) (Part, error) {
	p, err := s.write(set, nil, write)
	if err == nil {
		err = s.sync(set)
	}
	return p, err
}

// errDamaged is the error for contents that are not those of their part.
var errDamaged = errors.New("a part is damaged")

// write is Add without syncing the folder. If want is not nil, other contents are refused.
func (s *Store) write(set string, want *Part, write func(io.Writer) error) (p Part, err error) {
	if err := os.MkdirAll(s.folder(set), 0o700); err != nil {
		return p, err
	}
	f, err := os.CreateTemp(s.folder(set), durable.Unfinished)
	if err != nil {
		return p, err
	}
	defer os.Remove(f.Name()) // in vain once it is renamed
	hash := sha256.New()
	if err = write(io.MultiWriter(f, hash)); err == nil {
		p.Size, err = f.Seek(0, io.SeekCurrent)
	}
	if hash.Sum(p.Sum[:0]); err == nil && want != nil && *want != p {
		err = errDamaged
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), s.Path(set, p))
	}
	if err != nil {
		return p, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.set(set).add(p)
	return p, nil
}

// sync has the names of a set's parts survive a power failure.
func (s *Store) sync(set string) error {
	return errors.Join(durable.SyncFolder(s.folder(set)), durable.SyncFolder(s.folder("")))
}

// dropDamaged deletes those of the parts that the disk has changed.
func (s *Store) dropDamaged(set string, all []Part) {
	for _, p := range all {
		hash := sha256.New()
		if err := s.copyTo(hash, set, p); err == nil && [sha256.Size]byte(hash.Sum(nil)) == p.Sum {
			continue
		}
		s.mu.Lock()
		if of := s.sets[set]; of != nil && of.parts[p] {
			delete(of.parts, p)
			of.size -= p.Size
			_ = os.Remove(s.Path(set, p)) // else the next one takes its place
		}
		s.mu.Unlock()
	}
}

func (s *Store) copyTo(w io.Writer, set string, p Part) error {
	f, err := os.Open(s.Path(set, p))
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyBuffer(w, io.LimitReader(f, p.Size), make([]byte, max(1, min(p.Size, copyAtOnce))))
	if at, _ := f.Seek(0, io.SeekCurrent); err == nil && at < p.Size {
		err = errDamaged
	}
	return err
}

// copyAtOnce is the size of a write, bytes.
const copyAtOnce = 256 << 10

// keepFor records that a home offers a set. The set stays until done is called, and then for as long as that home needs it.
func (s *Store) keepFor(name, home string) (done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sets[name] == nil && len(s.sets) >= maxSets {
		return nil, fmt.Errorf("it keeps the files of %d jobs already", len(s.sets))
	}
	of := s.set(name)
	if _, known := of.homes[home]; !known {
		if err := os.MkdirAll(s.folder(name), 0o700); err != nil {
			return nil, err
		}
		if err := os.WriteFile(filepath.Join(s.folder(name), homePrefix+home), nil, 0o600); err != nil {
			return nil, err
		}
	}
	of.homes[home] = time.Now()
	of.offers++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		of.offers--
	}, nil
}

// Run answers other members, and deletes sets that no home needs, until ctx is done. Then it ends all feeds. It is called once, when Config.Needs knows all jobs.
func (s *Store) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, s.stop)()
	s.wait.Go(func() { s.serve(ctx) })
	for ctx.Err() == nil {
		s.mu.Lock()
		names := slices.Collect(maps.Keys(s.sets))
		s.mu.Unlock()
		silent := make(map[string]bool)
		for _, name := range names {
			s.sweep(ctx, name, silent)
		}
		select {
		case <-time.After(askEvery):
		case <-s.look:
		case <-ctx.Done():
		}
	}
	s.mu.Lock()
	s.stop() // so no feed begins after this
	s.mu.Unlock()
	s.wait.Wait()
	return nil
}

// begin runs f until the Store ends, unless it has.
func (s *Store) begin(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil {
		s.wait.Go(f)
	}
}

// Sweep has Run look now whether sets are still needed. A nil Store does nothing.
func (s *Store) Sweep() {
	if s == nil {
		return
	}
	select {
	case s.look <- struct{}{}:
	default:
	}
}

// sweep deletes a set if no home needs it. Homes that are silent are not asked, and it adds those that do not answer.
func (s *Store) sweep(ctx context.Context, name string, silent map[string]bool) {
	s.mu.Lock()
	of := s.sets[name]
	over := maps.Clone(of.homes)
	s.mu.Unlock()
	maps.DeleteFunc(over, func(home string, offered time.Time) bool {
		if !silent[home] {
			a, err := s.askBriefly(ctx, home, question{Kind: asksNeed, Set: name})
			if silent[home] = err != nil; err == nil {
				return a.Needs
			}
		}
		return !s.Replaced(ctx, name, home, offered)
	})
	needed := s.Needs(name)
	s.mu.Lock()
	for home, offered := range over {
		if of.homes[home] == offered && of.offers == 0 { // else it has offered the set again
			delete(of.homes, home)
			_ = os.Remove(filepath.Join(s.folder(name), homePrefix+home)) // else the next process asks again
		}
	}
	if needed || len(of.homes) > 0 || ctx.Err() != nil {
		s.mu.Unlock()
		return
	}
	delete(s.sets, name)
	gone := s.folder(name + ".gone") // the next process takes that for a set without a home
	err := os.Rename(s.folder(name), gone)
	s.mu.Unlock()
	if err = errors.Join(err, os.RemoveAll(gone)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Log.Warn("copies of a job's files are not needed any more, and cannot be deleted", "dir", gone, "err", err)
	}
	s.Changed()
}
