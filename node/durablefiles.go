package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/envelope"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// This file makes the Files of Durable calls survive a restart. The home node stores the files of the arguments before
// it accepts the job, and the files of a result before the executing node reports the outcome. The journal lists them
// with their keys. After a restart, the node pins them again before its store deletes anything, and retains them until
// the job is forgotten.

// retainForJob retains files for a durable job and syncs them to disk. refs must belong to the job and refer to
// distinct files. from returns the members that may have a file that this node lacks.
func (k *fileTable) retainForJob(ctx context.Context, refs []*fileRef, from func(*fileRef) []pieces.Member) ([]home.KeptFile, error) {
	if err := k.fetchAll(ctx, refs, from); err != nil {
		return nil, err
	}
	var stored []store.File
	files := make([]home.KeptFile, len(refs))
	for i, r := range refs {
		path, here := k.markDurable(r.key)
		if !here {
			return nil, fmt.Errorf("%s: this node stopped sharing the file before the call could use it", r.name)
		}
		if path == "" {
			stored = append(stored, r.contents)
		}
		b, err := File{r}.MarshalBinary()
		if err != nil {
			return nil, err
		}
		files[i] = home.KeptFile{Record: append(append(binary.AppendUvarint(nil, uint64(len(path))), path...), b...), Ref: r}
	}
	if len(stored) == 0 {
		return files, nil
	}
	s, err := k.storage.open()
	if err == nil {
		err = s.Sync(stored...)
	}
	return files, err
}

// parseFileRecord decodes a record that retainForJob has written. path is empty if the file is in the store.
func parseFileRecord(record []byte) (r *fileRef, path string, err error) {
	length, n := binary.Uvarint(record)
	if n <= 0 || length > uint64(len(record)-n) {
		return nil, "", errFileFormat
	}
	path = string(record[n : n+int(length)])
	var f File
	if err := f.UnmarshalBinary(record[n+int(length):]); err != nil || f.ref == nil {
		return nil, "", errFileFormat
	}
	return f.ref, path, nil
}

// restoreJobFiles retains the files of jobs that were restored from the journal.
func (k *fileTable) restoreJobFiles(jobs []*home.Job) {
	for _, j := range jobs {
		files := j.Files()
		for i := range files {
			r, err := k.restoreFile(files[i].Record)
			if err != nil {
				k.log.Warn("a file of a durable job is missing: calls that open it will fail unless another node has a copy", "job", j.ID, "err", err)
			}
			files[i].Ref = r
		}
	}
}

// restoreFile retains the file of one record. If its contents are missing, it returns a reference as well as an error.
func (k *fileTable) restoreFile(record []byte) (*fileRef, error) {
	r, path, err := parseFileRecord(record)
	if err != nil {
		return nil, err
	}
	kept := &fileEntry{path: path, durable: true}
	if path == "" {
		s, err := k.storage.open()
		if err != nil {
			return nil, err
		}
		if len(s.Missing(r.contents)) > 0 { // pinning it would reserve space that other files need
			err = fmt.Errorf("this node no longer stores the file %s", r.name)
		} else {
			kept.pin, err = s.Pin(r.contents)
		}
		k.addFile(r, kept)
		return r, err
	}
	k.addFile(r, kept)
	return r, nil
}

// retainArgumentFiles retains the Files in the arguments of durable calls, and makes this node their source.
func (d *definition) retainArgumentFiles(ctx context.Context, n *Node, by *codecs, s *home.Submission) (err error) {
	if d.argFiles == nil {
		return nil
	}
	var refs []*fileRef
	seen := make(map[pieces.Key]bool)
	for i, body := range s.Bodies {
		s.Bodies[i], err = d.rewriteArgFiles(by, body, func(r *fileRef) {
			if !seen[r.key] {
				seen[r.key] = true
				own := *r
				refs = append(refs, &own)
			}
			r.servingNode = n.ID()
		})
		if err != nil {
			return fmt.Errorf("%s: cannot store the files in argument %d of the Durable calls: %w", d.fullName(), i, err)
		}
	}
	s.Files, err = n.files.retainForJob(ctx, refs, func(r *fileRef) []pieces.Member { return n.files.transfers.SourcesOf(r.servingNode) })
	return err
}

// rewriteArgFiles applies change to each File in the argument of an encoded call, and returns the new encoding.
func (d *definition) rewriteArgFiles(by *codecs, body []byte, change func(*fileRef)) ([]byte, error) {
	e, args, err := envelope.Open(body)
	if err != nil {
		return nil, err
	}
	a, err := by.args.Decode(args)
	if err != nil {
		return nil, err
	}
	for _, r := range refsIn(d.argFiles, a) {
		change(r)
	}
	return by.args.Append(e.Append(nil), a)
}

// callComparer returns a function that compares two encoded calls. It compares Files by name and contents, because their
// keys differ between processes.
func (d *definition) callComparer(by *codecs) func(a, b []byte) bool {
	if d.argFiles == nil {
		return bytes.Equal
	}
	plain := func(body []byte) []byte {
		b, err := d.rewriteArgFiles(by, body, func(r *fileRef) { r.key, r.servingNode, r.modified = pieces.Key{}, "", 0 })
		if err != nil {
			return body
		}
		return b
	}
	return func(a, b []byte) bool { return bytes.Equal(a, b) || bytes.Equal(plain(a), plain(b)) }
}

// retainDurableResult retains the Files in the result of a durable call, unless the call already has an outcome.
func (k *fileTable) retainDurableResult(ctx context.Context, job core.JobID, index uint64, refs []*fileRef, from func(*fileRef) []pieces.Member) error {
	j := k.table.Job(job)
	if j == nil || !j.Durable() {
		return nil
	}
	if o, err := j.Outcome(int(index)); err != nil || o.State != 0 {
		return nil
	}
	files, err := k.retainForJob(ctx, refs, from)
	if err != nil {
		return err
	}
	size := 0
	for _, f := range files {
		size += len(f.Record)
	}
	if size > home.MaxDurable {
		return fmt.Errorf("the result contains too many Files (their metadata takes %d bytes, and the limit for a Durable call is %d): return fewer files, or one archive", size, home.MaxDurable)
	}
	return j.KeepFiles(ctx, files)
}
