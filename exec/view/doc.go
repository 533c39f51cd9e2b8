// Package view runs a command so that it sees another machine, the home: all files there, at their paths, with their owners, permissions and times. What the
// command changes stays apart, and the caller brings it home.
//
//	v, err := view.New(dir, home, owner, user)   // errors.ErrUnsupported: this machine cannot do it
//	res := v.Run(ctx, runner, command)           // command.Dir, its program and its environment are the home's
//	// res.Changes goes home
//	res.Close()
//
// The package knows nothing of networks and jobs. Package files shows the home's files; the caller answers its questions. Commands run under package proc,
// with its supervisor, limits, leash and output.
//
// # How it works
//
// A process, the holder, has the home's files mounted, in namespaces of its own (package holder). Each command has a root of its own: an overlay of these
// files with an upper layer, which the kernel fills with what the command changes. Of the machine itself a command has /proc, /sys, /dev, the network, the
// files that name its hosts, and the driver of an NVIDIA GPU (driver_linux.go). It enters all this between fork and exec, and then looks for its program
// itself (proc.Watch): only there links lead where they lead at home.
//
// If a command waits for what the home does not give out, it is killed, and its Result has the Needs. The namespace of mounts tells which command a thread
// belongs to.
//
// When the command has ended, its upper layer is read once (changes_linux.go). What the home has already does not travel: contents are compared with those of
// the home where the overlay has copied a file (sources_linux.go). A file was appended to if the command first opened it with O_APPEND, which package
// files sees in the overlay's requests. In an ordinary folder a seccomp filter reports that flag (appends_linux.go).
//
// View.At has commands see this machine instead, with a folder of the home in it. If there is no such path here, the folder where it would begin is replaced by a copy in
// memory, on which everything that is in it is mounted, as bubblewrap does (holder/among_linux.go). What commands make in that copy is refused; in /tmp there are empty
// folders instead, which stay. A command that has to run at home can also run in an ordinary folder here, if the caller fetches all files for it (View.RunPlain).
//
// # Which user
//
// Where root runs this process, commands run as the home's user in numbers, with its groups, and all files have their owners. Elsewhere, and where the node
// chooses the user, a namespace of users shows the user under the number of the home's. It has no other user, so files of others seem to be the user's, with
// the rights that the user has at home. Read-only files of the system keep their modes, and belong to the overflow user.
//
// # What always holds
//
//   - Nothing is mounted on the machine itself. Mounts and processes end with the View, and with this process, whatever ends that.
//   - No command sees what another one changes, nor what changes at home while it runs.
//   - What a command leaves behind may finish its work for half a minute, and is killed when it is idle. So the changes are complete, and no server goes on
//     with old files.
//
// # Limits
//
//   - On a node of an ordinary user, a command that renames a folder of the home has to run at home: the kernel refuses that in an overlay of such a user.
//     On a node of root, that applies to moving a folder whose path is longer than 256 bytes.
//   - A signal whose handler does not restart system calls can make a copy-up fail with EINTR, and any call that the seccomp filter reports.
//   - A file with several names (hard links) that a command changes would be another one under the other names. So the command has to run at home.
//   - A file that a command first appends to and then rewrites counts as appended, if it still begins with what the home had.
//   - Processes have the numbers of the machine. A namespace for them was rejected: its first process cannot be killed from within (kill -9 $$), and package
//     proc would see none of the others.
//   - Pipes, sockets and devices do not travel. Neither do owners, ACLs and extended attributes: a command that sets them has to run at home.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package view
