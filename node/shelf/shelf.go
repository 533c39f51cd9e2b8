// Package shelf stores values as a folder of small files in JSON, each with the version of its format and a checksum. A file is replaced whole, so a crash
// leaves its old content or the new one, and damage to one file costs no other. A node keeps its history there.
//
// Rejected: node/journal, which syncs each record before it counts and keeps 16 MiB in reserve. A history may lose its last seconds.
package shelf

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/exec/durable"
)

// maxPage bounds what is read of a file, in bytes.
const maxPage = 16 << 20

// A Shelf is a folder that one process has to itself. Its methods must not be called concurrently.
type Shelf struct {
	dir     string
	version int
}

// At returns the shelf in a folder, which the first Write makes. version is that of the values' format, from 1 on.
func At(dir string, version int) *Shelf { return &Shelf{dir, version} }

// A Page is a file that was read. See Decode.
type Page struct {
	Name, Path string

	data json.RawMessage
	err  error
}

// file is the content of a page.
type file struct {
	Version int             `json:"version"`
	Sum     uint32          `json:"crc32"` // of the page's name and Data
	Data    json.RawMessage `json:"data"`
}

func sumOf(name string, data []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE([]byte(name)), crc32.IEEETable, data)
}

// Read returns all pages, by name, and removes what a killed process has left unfinished. It fails if the folder cannot be read, or a page is of
// a later version: the caller then writes nothing, which would overwrite it.
func (s *Shelf) Read() (all []Page, err error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		p := Page{Name: e.Name(), Path: filepath.Join(s.dir, e.Name())}
		if strings.Contains(p.Name, durable.Unfinished) {
			_ = os.Remove(p.Path) // what stays does no harm
			continue
		}
		if !e.Type().IsRegular() {
			continue
		}
		var f file
		switch p.err = readFile(p.Path, &f); {
		case f.Version > s.version:
			return nil, fmt.Errorf("%s has format %d, and this release reads up to %d; upgrade filch, or remove the folder", p.Path, f.Version, s.version)
		case p.err == nil && f.Sum != sumOf(p.Name, f.Data):
			p.err = errors.New("its checksum is wrong")
		}
		p.data = f.Data
		all = append(all, p)
	}
	return all, nil
}

func readFile(path string, into any) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return json.NewDecoder(io.LimitReader(f, maxPage)).Decode(into)
}

// Decode returns the value of a page. If that is damaged it returns instead, and why.
func Decode[T any](p Page, instead T) (v T, err error) {
	if err = p.err; err == nil {
		err = json.Unmarshal(p.data, &v)
	}
	if err != nil {
		return instead, err
	}
	return v, nil
}

// Write replaces a page, or with nil removes it. When it returns nil a new page survives a power failure.
func (s *Shelf) Write(name string, v any) error {
	path := filepath.Join(s.dir, name)
	if v == nil {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	data, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.Mkdir(s.dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	text := fmt.Appendf(nil, `{"version":%d,"crc32":%d,"data":%s}`+"\n", s.version, sumOf(name, data), data)
	return durable.Replace(path, bytes.NewReader(text))
}
