// Package machine is the home's side of commands that see their home's machine: it lists folders, finds names, opens files and reports changes for
// the members that run these commands. It enforces what they may see and change, whatever they ask.
//
//	m, err := machine.Open(machine.Project{Dir: dir, Args: argv, Show: show}) // errors.ErrUnsupported: not on this system
//	c, err := m.Changed(0)          // an asker begins: it knows nothing, and keeps c.Next
//	l, err := m.List("/usr/lib")    // what is in a folder; if it is Partial: m.Look("/home/ann/.inputrc")
//	f, err := m.Open(path, &entry)  // ErrWithheld: the command has to run at home; ErrChanged: the asker has an old list
//	c, err = m.Changed(c.Next)      // before the next command
//
// A result is dropped if IsCache, else MayChange decides. Parent opens the folder that it goes to. If a
// result is a copy of a file of the home, Open gives that out: a member could ask for a copy of a secret.
//
// # Rules
//
// They are in rules.go and names.go, which open no file, and TestRules is their table. A path has the rights of the deepest area around it: the
// system's folders, HOME, programs and settings below HOME, the project, what its links name. In other folders a member can ask for a name, and
// learns that it is there, of which size and age; it gets no list and no contents. Names of secrets, and of files that start programs at home, take
// rights away again. What the user has named on the command line or with --show is free, but for such names below it.
//
//   - The path that is judged is that of the file that was opened. openat2 follows no link, so a member has one path for each file, and cannot swap a folder while it is looked up.
//   - Settings such as .gitconfig travel if there is no token or password in them. The member gets the text that was judged.
//   - The links of a project are read once, before the first result is taken, and those that results made are known later (made_linux.go): no result adds to
//     what members may read.
//   - A setuid program, or one with capabilities, never travels: it would run without its rights.
//   - The user's own permissions hold as well, as the system checks them.
//
// # Changes
//
// A Machine serves any number of askers and keeps nothing for them. Each change has a number, and an asker says with its question which it had last.
// So no answer that is lost, and no other asker, takes a change away. Lists stay in memory. inotify names what to read again; the folders around a
// listed one are watched, too, as they may be renamed, and so are the files of the project: no event of their folder tells that one got another name and
// is written by that.
//
// These are compared by stat with each question: folders on network file systems, what is beyond half of the user's watches
// (fs.inotify.max_user_watches), and everything after events were lost.
//
// # Limits
//
//   - No event reports a write through a memory mapping. CheckReads finds it, but only in files that members have cached.
//   - If a file outside of the project gets another name, in a folder that no member has asked for, what is written by that name is not reported. Open notices it.
//   - A network file system that hangs holds up all questions for changes, once a member has listed a folder there.
//
// # Rejected
//
//   - A list of changes for each asker: it grows while the asker is away, and an answer that is lost takes it along.
//   - Following the links of a project as members list them: a result could replace a folder on the way.
//   - os.Root: it follows links that stay within the root, and here that is the whole machine.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package machine
