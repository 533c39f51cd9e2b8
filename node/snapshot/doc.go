// Package snapshot keeps what commands see of a machine that may be off: the home of their files. A job that is submitted with its files to another node, which is its home from
// then on, leaves a snapshot there:
//
//	submitter        is asked by the new home for its files, as by any node that runs commands (carry.Sandboxes.Snapshot)
//	snapshot         is a plain folder tree on the disk of the new home. Later edits on the submitter's machine do not reach it
//	nodes            ask the new home for files, and send results to it, as for every job: they do not know that it is a snapshot
//	results          are laid over the snapshot for later commands, and wait as they came, in order, until the submitter fetches them
//
// So there is one way for files to commands, one for results, and one rule for conflicts: the submitter's machine applies the same packed changes that the snapshot got, later.
// A node that takes a job with copies does so, too (node/internal/jobfiles/replicas.go).
//
// # What is in it
//
// The project, what the user has named, and what the links of the project name: all of that. Of programs, libraries and settings the snapshot has what earlier runs have opened
// (node/carry/trail.go). It has only what the machine gives out (node/machine).
//
// What is not in it is never taken for missing, nor replaced by a file of another machine: the command that needs it gets no answer, and its task waits for the submitter's machine.
// So a snapshot knows three kinds of folders:
//
//	listed     all names are there. A file with the sticky bit stands for one without its contents
//	private    it may not be listed. The file .filch-names has the hashes of its names, so that a name without a hash is known not to exist
//	unknown    nobody has looked into it: .filch-names is empty
//
// # On disk
//
//	about      the format's number, the user and clock of the machine, and what results may change there. It is written last: a folder without it is no snapshot
//	files/     the tree, by the paths that the files have on their machine
//	grown      of a job with copies: the paths that have come after its start
//
// Times are those of the machine that the files come from, as its clock has them: results compare files by their times when they get there.
//
// # Rejected
//
//   - A list of files, with their contents in the store: results would have to be merged into that list by rules of their own, in place of carry.Folder.Take.
//   - Hard links into the store, or into an earlier snapshot: results that are appended to a file would change the other one.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package snapshot
