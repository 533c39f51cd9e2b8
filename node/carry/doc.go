// Package carry lets a command that runs on another node use the files of the folder in which it was submitted, and brings back what it makes
// there. The user lists no files: each comes when the command reads it.
//
//	home    a Folder, where the command was submitted. It tells what is there, gives out contents, and takes results
//	peer    a Sandboxes, where commands run. It asks the home over streams, and packs the changes of each command as one more output of its task
//
// On most machines commands see all of the home's machine (views.go, and package exec/view). Others get the folder alone (shown.go), among the files of the peer: if the
// home is of an earlier release or for another processor, if the user chooses files, and if only the peer has the program. A machine that cannot show files fetches the
// whole folder first (whole.go). So does a command that has done what works in an ordinary folder only: it runs again. WebAssembly programs get a small
// folder whole, too, so that they stay loaded (confined.go).
//
// So results take the way of every long output: they are kept until the home has them, however long it is away.
//
// # Which files
//
// Everything below the folder, but for what usually holds secrets or starts programs at home: see Secret. The folder must not be the root of the file system or
// a home directory: that is more than a job can mean. A Choice names others (choose.go). If any of them may be elsewhere, the folder is the root of the file
// system, and what travels of it are the chosen files; the sandbox has them, and the working directory, where they are at home.
//
// # What travels
//
// A peer keeps contents in its store, those that its commands have made included (stock.go), so a file comes once for each node. Which contents a file has is known
// by its path and version, which is made of its inode and ctime; with a home of an earlier release, by its path, size and time. If they are new to the peer, it names what it has of this size when it asks for the file, and the home
// answers that it is one of these. So another checkout, another home or a restart costs some bytes for each file, and no home has to keep hashes: with exec each
// command has a home of its own.
//
// Of a large file the home names the pieces while it reads them, and the peers that have asked for them. So peers that need the same file together take most of
// it from each other (gather.go), and each piece is checked. Commands that see all of the home's machine read what is there while the rest is on its way.
//
// Holes of files do not travel, and stay holes (holes.go).
//
// Names of one file (hard links) stay that, both ways (links.go). In the list each name is an entry with the size and time of the file. A second entry of the same path, of the kind
// that names what does not travel, has the first name: peers of earlier releases drop it. Of results the first name brings the contents, and the others say which name that is,
// if the home has asked for it. A name that the command has given to a file of the home comes without contents, and is linked there.
//
// Of the list of files the home sends what differs from the last one (listing.go).
//
// # Results
//
// Folder.Commit writes the contents of all changed files beside their destinations first, and syncs them. So there is
// never half a file under its own name, and a full disk changes nothing. It then checks that each file is as the command
// saw it and is not in use (commit.go), and replaces the files in steps that can be undone (package replace). Deletions
// follow, so that a moved file has one of its names at any moment (moves.go). They are applied only if the command
// succeeded. After a conflict nothing has changed, and the command can run at home. Folder.Take is for commands that
// cannot: it applies what it can, and saves a file that conflicts under another name.
//
// Text that a command has only appended, as to a log, travels alone and is appended in place, because others may have
// the file open (append.go). If the home is killed between that and the record of it, the text is appended again.
//
// Nodes see neither ACLs nor extended attributes. The home copies them to a rewritten file, and reports a conflict where
// they might have made the command behave differently (attributes.go).
//
// A try that is repeated (--retries) brings nothing home. Its partial files would take the place of good ones, and the next try, on any node, would run on its own result.
//
// # Commands as transactions
//
// A command reads at its start and writes at its end, and the files at home must end up as they could have after running it there. The home therefore refuses files and
// locks that are in use (inuse.go), checks cached files at each start (edits.go), and validates a command's premises before it commits the changes (validate.go). After a
// conflict the attempt is discarded and the command runs at home. An edit of a file that the command has only read is no conflict, or a long build might never
// finish elsewhere: the results are dated before the edit.
//
// # Standard streams
//
// Those of filch exec are the command's: its input is read where it is, as far as the command reads it (input.go), and what it prints is shown while it runs (streams.go).
//
// # Ahead of the command
//
// An open that has to wait costs a round trip. So files go ahead that the command names, that the last one has opened, and that come next when the command reads a folder (ahead.go). The
// home keeps which folders and files make up a program, and a node that begins with that program asks for all of them together (trail.go).
//
// # Room
//
// Before a command starts, room for its inputs and results is reserved, as far as they are known (room.go): results take twice their size, in the sandbox and on their way home.
// If large files seem not to fit and the home's list says that they may have holes, the peer asks which pieces they have, and pieces of zeros do not count. Without room sandboxes that no command uses go first. Then the command waits for others to end, and soon its task goes back to its home, which gives it to any node. How large
// results will be is a guess, so on a small disk a command runs by itself if its files fit. A node without room for these, though nothing runs there, is named as the reason, and does
// not get that task again. If the disk is full at any time while a command runs, the command has no results, because they may be truncated (diskwatch.go). That, and a failure on a disk with little room, counts against the node:
// another one runs the command. Without another one it is the outcome, and names the disk.
//
// # Failures of the machinery
//
// A command restarts if its home does not answer, or if the directory with the sandboxes is cleaned (restart.go). The home is told of each command that has to
// run there (returns.go). A command that the user interrupts sends its files on a stream of its own (interrupt.go).
//
// # Where commands run
//
// A peer says with its questions which large files it has. The home passes that on to its scheduler, with the tasks that name these files (Locator), so that work goes
// where its files are. What a command reads without being told so in its arguments is not known before it runs.
//
// # Times
//
// make compares them. So each side sees times by its own clock, if the clocks differ by more than a second.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package carry
