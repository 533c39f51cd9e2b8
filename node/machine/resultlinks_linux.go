package machine

import (
	"bufio"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// This file keeps which links results have made. Members may read what the links of a project name, but a result must not add to that: neither for this run
// nor for the next one.

// resultLinksFile has a line for each such link: its device, inode and target, quoted.
func resultLinksFile() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("a command on another node created a symbolic link that points outside the project, and filch cannot save the record that marks the link as untrusted: %w", err)
	}
	return filepath.Join(cache, "filch", "links"), nil
}

// maxResultLinksSize is from which size on, in bytes, the file of links begins with its latter half.
const maxResultLinksSize = 8 << 20

// MadeLink records a link that a result brings, before it gets its name. Links that stay in the project are of no interest.
func (m *Machine) MadeLink(at string, info fs.FileInfo, to string) error {
	if !filepath.IsAbs(to) && isWithin(m.scope.projectRoot, filepath.Join(filepath.Dir(at), to)) {
		return nil
	}
	path, err := resultLinksFile()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err != nil {
		return err
	}
	if kept, err := os.Stat(path); err == nil && kept.Size() > maxResultLinksSize {
		if old, err := os.ReadFile(path); err == nil {
			half := old[len(old)/2:]
			_ = os.WriteFile(path+".new", half[bytes.IndexByte(half, '\n')+1:], 0o600)
			_ = os.Rename(path+".new", path)
		}
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(resultLinkLine(info, to) + "\n")
	if bad := f.Close(); err == nil {
		err = bad
	}
	return err
}

func resultLinkLine(info fs.FileInfo, to string) string {
	st, _ := info.Sys().(*syscall.Stat_t)
	if st == nil {
		return ""
	}
	return fmt.Sprintf("%x %x %s", st.Dev, st.Ino, strconv.Quote(to))
}

// loadResultLinks returns a function that reports whether a link was made by a result.
func loadResultLinks() (made func(fs.DirEntry, string) bool) {
	all := make(map[string]bool)
	if path, err := resultLinksFile(); err == nil {
		if text, err := os.ReadFile(path); err == nil {
			lines := bufio.NewScanner(strings.NewReader(string(text)))
			lines.Buffer(nil, 64<<10)
			for lines.Scan() {
				all[lines.Text()] = true
			}
		}
	}
	return func(d fs.DirEntry, to string) bool {
		if len(all) == 0 {
			return false
		}
		info, err := d.Info()
		return err == nil && all[resultLinkLine(info, to)]
	}
}
