package folder

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/internal/carry/filelist"
	"github.com/filchsched/filch/internal/carry/machine"
)

// A placeholder is an empty file or directory that stands for the lock of a remote command (see holds.go). It would block
// other processes for good if this process were killed, so a symbolic link in the stagingRecordDir describes it, and the
// next Open removes it.
type placeholder struct {
	root   filelist.Root
	path   string
	info   fs.FileInfo
	record string // the path of the link, or ""
}

// createPlaceholder creates an empty file or directory. It fails with fs.ErrExist if the path exists.
func (f *Folder) createPlaceholder(at string, mode fs.FileMode) (*placeholder, error) {
	var err error
	if mode.IsDir() {
		err = f.root.Mkdir(at, mode.Perm())
	} else {
		var file *os.File
		if file, err = f.root.OpenFile(at, os.O_RDONLY|os.O_CREATE|os.O_EXCL, mode.Perm()); err == nil {
			file.Close()
		}
	}
	if err != nil {
		return nil, err
	}
	p := &placeholder{root: f.root, path: at}
	if p.info, err = f.root.Lstat(at); err != nil {
		return nil, err
	}
	if records := stagingRecordDir(); records != "" && os.MkdirAll(records, 0o700) == nil {
		p.record = filepath.Join(records, f.tempNameTag()+"-"+rand.Text())
		_ = os.Symlink(fingerprint(p.info)+filepath.Join(f.dir, at), p.record) // without it, a kill leaves a stale lock
	}
	return p, nil
}

// fingerprint distinguishes an untouched entry from any other that has had its name. It contains no slash.
func fingerprint(info fs.FileInfo) string {
	inode, _ := filelist.InodeAndCtime(info)
	return fmt.Sprintf("%d-%d-%d", inode, info.Size(), info.ModTime().UnixNano())
}

// exists reports whether the entry still has its name.
func (p *placeholder) exists() bool {
	info, err := p.root.Lstat(p.path)
	return err == nil && os.SameFile(info, p.info)
}

// end gives the entry up. If remove is set, it removes the entry, unless another process has changed it.
func (p *placeholder) end(remove bool) {
	if info, err := p.root.Lstat(p.path); remove && err == nil && fingerprint(info) == fingerprint(p.info) {
		_ = p.root.Remove(p.path)
	}
	if p.record != "" {
		_ = os.Remove(p.record)
	}
}

// removeAbandonedPlaceholder removes the entry that the record of a killed process describes, unless another process has
// changed it or has it open.
func removeAbandonedPlaceholder(record string) {
	target, _ := os.Readlink(record)
	created, at, _ := strings.Cut(target, "/")
	at = "/" + at
	if info, err := os.Lstat(at); err != nil || fingerprint(info) != created {
		return
	}
	file, err := os.Open(at)
	if err != nil {
		return
	}
	defer file.Close()
	if !machine.IsOpenElsewhere(file) {
		_ = os.Remove(at)
	}
}
