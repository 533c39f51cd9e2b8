// Package files serves the files of another machine, the home node, as a read-only FUSE file system. Package tree
// decides what the file system contains.
//
//	Serve    takes the /dev/fuse descriptor that the caller has mounted
//	Begin    asks the home node what has changed, and returns a Moment (a snapshot) for one command
//	Layers   names the directories in the mount that the caller stacks into an overlay, below a writable layer
//	Offer    gives the kernel contents that a command will read, so that it does not have to ask for them
//	Recheck  asks again what has changed, and stops the command if it uses any of that
//	Find     returns the original entry at a path, for comparison with the writable layer
//	End      releases the Moment after the command has ended and its overlay is unmounted
//
// # What a command sees
//
// A command sees the home node's files as they were when it started. This holds for every directory that any command
// had accessed by then. Other directories appear as they were at their first access. A command that finds a later change in
// one of them cannot go on to use the versions from before that change (causality_linux.go). The modification time of a
// directory is exact only if the directory has been accessed.
//
// Contents are fetched at the first read, and large files arrive while they are being read. If the file has changed on
// the home node by then, the fetch fails. Every such failure is reported to Needs before the program gets an error. The
// command can thus be aborted and run elsewhere, and never mistakes an unreachable home node for a missing file.
// Looking up a pipe, a socket or a withheld file is allowed, but opening it is reported to Needs.
//
// Times are passed on as the Home returns them. If the clocks of the two machines differ, the Home has to convert the
// times, because make compares them with the times of files that the command writes.
//
// Extended attributes, access control lists and file capabilities are not shown. Locks apply on this node only.
//
// # Kernel behaviour
//
//   - The kernel caches names, attributes, listings and contents until they are invalidated. A second command makes
//     hardly any requests.
//   - The overlay sends a request before it creates or copies up a file, which reveals how a command opens that file
//     (writes_linux.go). A missing name that commands may be about to create is therefore not cached
//     (creations_linux.go).
//   - A look at a file that a command might append to has to be noticed, so such names are not cached at first
//     (looks_linux.go).
//   - The kernel opens pipes, sockets and devices without a request. Their names are therefore not cached, and each
//     lookup checks in /proc/PID/syscall whether the thread is opening them.
//   - The kernel reports only the first signal of a waiting thread. From then on, the Server polls for SIGKILL. All
//     other signals wait, as they do with a local disk. No signal is reported during readahead, so a transfer continues
//     even if its reader has been killed.
//   - If a leftover process of a finished command has a directory open, the kernel retains the names in it even after
//     the directory is invalidated. It reuses them if a lookup returns the same node ID. A directory that replaces
//     another one therefore gets a new ID. Otherwise deleted files would reappear, and with READDIRPLUS that includes
//     files that no program has looked up.
//   - The kernel does not notice that a cached listing was invalidated if the listing is empty. Every listing therefore
//     contains "." and "..".
//   - A mount lives on in copies of its namespace, so Close does not wait for the unmount.
//
// # Rejected
//
//   - Package fs of go-fuse. It has its own tree, in which a directory that is deleted and recreated with the same
//     inode number retains its node ID.
//   - Showing withheld files as sparse files, because programs would read zeros.
//
// This package exists for filch itself, and is not recommended for other programs.
package files
