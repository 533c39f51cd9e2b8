// Package carry runs a command on another node with the files of the machine on which it was submitted, and copies the
// command's changes back. The user does not have to list any files: each one is fetched when the command reads it.
// docs/guide/files.md describes the feature for users.
//
// There are two sides, which are the packages folder and sandbox:
//
//   - A Folder is the home's side. It stands for the carried directory, the tree of files that a job's commands work
//     in. It lists the files, serves their contents, and applies results.
//   - Sandboxes is the side of the peer that runs the command. It requests files from the home over streams, and
//     encodes the changes of each command, its results, as one more output of the task. Packages homeconn and
//     homeclient are its client for the home, which package snapshots uses too.
//
// Results therefore travel like any other long output: the peer retains them until the home has them, however long the
// home is unreachable.
//
// The two sides do not import each other. They share package wire, which defines the messages, and package filelist,
// which lists a directory. The file names below are relative to this directory.
//
// # Modes
//
// In machine mode, which is the usual one, a command sees the home's whole machine (sandbox/machineview.go and package
// internal/carry/view). In directory mode, it sees only the carried directory, among the peer's own files
// (sandbox/mountedsandbox.go). Directory mode is used if the home has another platform, if
// the user chooses the files, or if only the peer has the program.
//
// A peer that cannot mount files copies the whole carried directory before the command starts (sandbox/copiedsandbox.go). A
// command in directory mode that does something which works only in an ordinary directory is run again in such a copy.
// WebAssembly programs also get a copy if the carried directory is small, so that they can stay loaded
// (sandbox/confined.go).
//
// To plant a listing means to make a sandbox show exactly the files in it.
//
// # Which files are sent
//
// By default, a carried directory includes everything below it, except files that usually hold secrets or start
// programs at home (see filelist.Secret). It must not be the root of the file system or a home directory, since no job needs all
// of that.
//
// A Choice selects other files (folder/choice.go and filelist/selection.go). If some of them are outside the working
// directory, the carried directory is rooted higher up, possibly at the root of the file system, and only the chosen
// files are sent. The sandbox has them, and the working directory, at the same paths as the home.
//
// # Caching and transfer
//
// A peer caches contents in its store, including most files that its own commands have written (homeclient/filecache.go),
// so each node fetches a file only once. It recognizes a file by its path and its version, which is derived from the
// inode and ctime.
//
// When a peer requests a file that it does not recognize, it offers the hashes of cached files of the same size, and
// the home replies with the hash if one of them matches. So a second checkout or another home costs only a few
// bytes for each file. It also means that homes need not store hashes, which matters because with filch exec each
// command has its own home.
//
// For a large file, the home sends the hash of each piece while it reads the file, along with the other peers that have
// it or have requested it. Peers that need a file at the same time thus fetch most of it from each other, and verify each piece
// (homeclient/download.go). In machine mode, a command can read the pieces that have arrived while the rest is in transit.
//
// The holes of sparse files are not transferred, and remain holes (wire/holes.go). When a peer updates its listing of the
// carried directory, the home sends only the difference (wire/listing.go).
//
// Hard links are preserved in both directions (folder/links.go). In a listing, each link has an ordinary entry. Every
// link but the first also has an extra entry with wire.ModeOmitted that names the first. In results, the first link
// carries the contents and the others refer to it. A new link to a file of the home is sent without contents, and is
// created as a link there.
//
// # Applying results
//
// Folder.Commit is the one sequence for runs and for all kinds of jobs, which differ only in their Policy
// (folder/apply.go). It first stages the contents of all changed files next to their destinations, and syncs them. So a
// file is never half written under its final name, and a full disk changes nothing. Commit then checks that each file
// is as the command saw it and is not in use (folder/commit.go), and replaces the files in steps that can be undone
// (package replace). Deletions come afterwards, so that a moved file always exists under one of its names
// (folder/moves.go). They are applied only if the command succeeded or has rewritten a file, because they may be part of
// that change, as with a database and its journal. After a conflict nothing has changed, and the command can run at home.
// If it cannot, Commit applies what it can, and saves a conflicting file under another name.
//
// A durable job must record an outcome before its files change. Commit then only checks the changes and hands them to
// a Queue, and Folder.Take writes them later with the same code.
//
// If a command has only appended to a file, such as a log, only the new text is sent. It is appended in place, because
// other processes may have the file open (folder/append.go). If the home is killed after appending the text and before
// recording that, the text is appended again.
//
// Peers see neither ACLs nor extended attributes. The home copies them to a rewritten file, and reports a conflict
// where they might have made the command behave differently (folder/attributes.go, sandbox/copies.go).
//
// A command can learn from its descriptor that a file is empty. An append therefore conflicts if the command saw an
// empty file, wrote several lines, and began with the line with which the file begins by now. On a peer that copies the
// whole directory, this is the only check of appends. Calls of tell and fstat cannot count as reading the file, because
// libraries make them for every append. Neither can a directory listing, because interpreters list directories when
// they start.
//
// A default ACL takes the place of the umask, but a peer cannot see it. A command therefore conflicts if a new file might have
// got other permissions at home, or may have been moved between directories with different default ACLs.
//
// If such a command may not run at home, it fails, because the conflict would recur on every peer. Its files are still
// rescued (folder/apply.go), with guessed permissions: the default ACL is applied to those that the program requested. The
// request is unknown if the program first tested for the name or created the directory, and the file then gets only what
// both the umask and the ACL allow.
//
// The results of an attempt that is retried (--retries) are discarded. Otherwise its partial files would replace good
// ones, and the next attempt, on any node, would read the output of the failed one.
//
// # Commands as transactions
//
// A command reads at its start and writes at its end, and the files at home must end up as they could have if it had
// run there. The home therefore refuses files and locks that are in use (folder/inuse.go), checks cached files at each
// start (sandbox/edits.go), and validates a command's premises before it commits the changes (folder/validate.go).
// After a conflict, the attempt is discarded and the command runs at home. Only one command can create a directory
// (folder/claims.go), and the home holds a command's locks for as long as the command does (folder/holds.go).
//
// A command that is second to create a directory still restarts if it has created the parent itself, has just looked for the
// name in vain, has used up its queries (sandbox/claims.go), or looks for the other process's files in that directory. On a peer
// that copies the whole directory it always restarts, unless its command line creates the directory with mkdir -p.
//
// An edit to a file that the command has only read is not a conflict, because a long build might then never finish on a
// peer. Instead, the results are dated before the edit.
//
// # Standard streams
//
// With filch exec, a command uses the standard streams of its home. Its input is forwarded only as far as the command
// reads it (sandbox/input.go), and its output is displayed while it runs (package live).
//
// # Prefetching
//
// Each open that has to wait for the home costs a round trip. So the peer prefetches the files that the command line
// names, the files that earlier commands opened, and the next files when a command reads through a directory
// (sandbox/prefetch.go). The home also records each program's trail, the directories and files that the program accesses. A
// peer that starts the program requests all of them at once (sandbox/trail.go).
//
// The peer also learns which words of a job's command lines name files that are read whole (sandbox/namedinputs.go), and
// fetches these files for commands that are still waiting for a core (sandbox/ahead.go).
//
// # Slow links
//
// A peer measures its link to each home (package link). If the link is far, the peer reads ahead in installed directories
// (sandbox/neighbours.go). If it is narrow, the home compresses its replies (package pieces), large installed
// files arrive in blocks (sandbox/blocks.go), and the home refers a peer to the nearest other peer that has the file, also
// from an earlier job (folder/referral.go, homeclient/relay.go). A cold peer hands commands back (sandbox/warming.go), and
// stops one that only waits if another node is idle (sandbox/stalled.go).
//
// A peer takes no extra task to fetch its inputs ahead if the tasks need memory or devices, or while several homes have work. The
// trial of a cold peer and its fetching in advance need machine mode.
//
// The home does not predict how long a cold start takes. That would need the contents of every peer's cache, and a
// guess at the files of an unknown program. A peer that says "not yet" costs the job a round trip instead.
//
// # Disk space
//
// Before a command starts, the peer reserves disk space for its inputs and results, as far as they are known
// (sandbox/diskspace.go). Results take twice their size: once in the sandbox, and once in the spool for the home. If large
// files do not seem to fit and the listing says that they may have holes, the peer requests their piece hashes, and
// does not count pieces of zeros.
//
// If space is short, idle sandboxes and the inputs of finished commands (sandbox/spill.go) are removed first.
// Then the command waits briefly for other commands to end, after
// which its task returns to the home, which may give it to any node. The size of the results is only a guess, so on a
// small disk a command runs alone as long as its input files fit. If they do not fit although nothing else is running,
// the node is named as the reason, and does not get that task again.
//
// If the disk is full at any time while a command runs, the results are discarded, because they may be truncated
// (sandbox/diskwatch.go). That counts as a failure of the node, as does a failed command on a nearly full disk, and another
// node runs the command. If there is no other node, the failure is the task's outcome, and names the disk.
//
// # Failures and interrupts
//
// A command restarts if its home does not answer, or if the directory with the sandboxes is cleaned
// (sandbox/restart.go). The home is told why each command that is sent back has to run there (sandbox/returns.go). If
// the user interrupts a command, the peer sends its files on a separate stream (sandbox/interrupt.go).
//
// The files of any other stopped command are discarded, except for the one that --checkpoint names (package checkpoint).
//
// A command that changes a forbidden path is stopped at once if it can restart at home (sandbox/forbidden.go). Otherwise it
// finishes and fails, and the home keeps its files in a separate directory (folder/rejected.go).
//
// # Locality
//
// The home node has one table of which peers have which files (package internal/carry/locations), and a Locator connects
// each Folder to it. Peers report the large files that they have cached, and Commit records who has produced a result.
// The Locator adds the files and directories that each task's command line names (folder/namedinputs.go), so that tasks
// go to the nodes that have their files. Files that a command reads but does not name are unknown before it runs.
//
// # Clocks
//
// Tools such as make compare modification times. So if the clocks of the home and the peer differ by more than a
// second, times are converted, and each side sees them by its own clock.
//
// This package exists for filch itself, and is not recommended for other programs.
package carry
