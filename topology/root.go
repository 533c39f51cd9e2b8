package topology

import (
	"archive/tar"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/filchsched/filch/topology/machine"
	"github.com/filchsched/filch/topology/memfs"
)

// ReadRoot reads a machine from a copy of its /sys and /proc. dir is the directory that holds sys and proc, a directory
// that holds only such a directory, or a tar archive (.tar, .tar.gz, .tar.bz2) of either. Symbolic links that point
// outside dir are not followed. ReadRoot returns the errors of ReadFS and of the file system.
func ReadRoot(dir string) (*Topology, error) {
	fsys, closeFS, err := openRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("topology: cannot read the machine description: %w", err)
	}
	defer closeFS()
	sub, err := machine.Find(fsys)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrNoMachine, dir, err)
	}
	t, err := ReadFS(sub)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return t, nil
}

func openRoot(dir string) (fs.FS, func(), error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, nil, err
	}
	if !info.IsDir() {
		if !isArchive(dir) {
			return nil, nil, fmt.Errorf("%s is neither a directory nor a tar archive", dir)
		}
		m, err := openArchive(dir)
		if err != nil {
			return nil, nil, err
		}
		return m, func() {}, nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, nil, err
	}
	return regularFS{root.FS()}, func() { root.Close() }, nil
}

// regularFS is a file system that opens regular files and directories only, because opening a named pipe would wait for
// a writer.
type regularFS struct{ fs.FS }

func (p regularFS) Open(name string) (fs.File, error) {
	info, err := fs.Stat(p.FS, name)
	if err != nil {
		return nil, err
	}
	if m := info.Mode(); !m.IsRegular() && !m.IsDir() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: errNotRegular}
	}
	return p.FS.Open(name)
}

// Stat implements fs.StatFS without opening the file.
func (p regularFS) Stat(name string) (fs.FileInfo, error) { return fs.Stat(p.FS, name) }

var errNotRegular = errors.New("the path is neither a regular file nor a directory")

// maxFileBytes is the maximum number of bytes unpacked per file. Package machine never reads more.
const maxFileBytes = 16 << 20

// archiveLimits bound an archive that is unpacked into memory.
type archiveLimits struct {
	files int
	bytes int64 // the maximum size of the archive after decompression
}

// dumpLimits limit the archives of a machine's /sys and /proc. They are generous: a machine with 256 CPUs has some
// 30,000 files there, of a few MB in total.
var dumpLimits = archiveLimits{files: 1 << 20, bytes: 256 << 20}

// isArchive reports whether name has the suffix of a tar archive.
func isArchive(name string) bool {
	for _, suffix := range []string{".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2"} {
		if strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return false
}

// openArchive unpacks a tar archive into memory.
func openArchive(name string) (*memfs.FS, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var r io.Reader = f
	switch {
	case strings.HasSuffix(name, "bz2"):
		r = bzip2.NewReader(f)
	case strings.HasSuffix(name, "gz"):
		if r, err = gzip.NewReader(f); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	m, err := unpack(r, dumpLimits)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

// unpack loads the regular files and relative symbolic links of a tar stream. The links are needed because, for
// example, cpu0/cpufreq points to cpufreq/policy0. Absolute links are skipped, since they would point outside the
// archive.
func unpack(r io.Reader, most archiveLimits) (*memfs.FS, error) {
	limited := &io.LimitedReader{R: r, N: most.bytes + 1}
	in, m := tar.NewReader(limited), memfs.New()
	for n := 0; ; n++ {
		h, err := in.Next()
		if limited.N <= 0 || n >= most.files {
			return nil, fmt.Errorf("the archive is too large: it has more than %d files or %d bytes", most.files, most.bytes)
		}
		if errors.Is(err, io.EOF) {
			return m, nil
		}
		if err == nil {
			err = unpackEntry(m, h, in)
		}
		if err != nil && limited.N > 0 {
			return nil, fmt.Errorf("read tar: %w", err)
		}
	}
}

func unpackEntry(m *memfs.FS, h *tar.Header, content io.Reader) error {
	name := strings.TrimPrefix(path.Clean("/"+h.Name), "/")
	switch h.Typeflag {
	case tar.TypeDir:
		m.Mkdir(name)
	case tar.TypeReg:
		text, err := io.ReadAll(io.LimitReader(content, maxFileBytes))
		if err != nil {
			return fmt.Errorf("%.40s: %w", h.Name, err)
		}
		m.Put(name, string(text))
	case tar.TypeSymlink:
		if !path.IsAbs(h.Linkname) {
			m.Link(name, h.Linkname)
		}
	}
	return nil
}
