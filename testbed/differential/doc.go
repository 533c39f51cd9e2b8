// Package differential checks that commands which run with --carry leave the files at home as they could have left
// them by running there. "make differential" runs it on real nodes, which needs Linux, root, ip and iptables.
//
// # Scenarios
//
// A seed determines a [Scenario]: a few files, the programs of several commands and of an editor that runs at home,
// and a schedule. A program is a list of system calls that write, append, rename, link, remove, lock and map files, and
// change their modes and times. Every write has its own contents, except that increments of one value are equal. One
// node has a small disk, which some programs fill while they write. The model has no such limit, like the disk at home.
//
// Each command is a process of package actor, which filch starts with --carry on any node. It connects to a [Play] in
// the test and performs the operations that it is sent. The Play therefore sees every attempt, including those that
// filch discards, and can place an edit at home between any two system calls of a remote command without sleeping. A
// seed does not determine the node of a command or the moment of its commit, so a failure may need several runs to recur.
//
// # Modes
//
// "filch run" gets each command when the schedule submits it. "filch submit" gets each command as a separate job, or, for
// every third seed, all commands as one job. With --home, the commands of a seed are always one job, so that they share a
// snapshot. The editor then ends before the job is submitted, and the files are compared after "filch fetch".
//
// # The oracle
//
// [Judge] takes the [History] of a scenario: the result of every operation of the editor and of each command's last
// attempt, and the files at the end. It searches a model of a local file system, with inodes, open files and locks, for
// one order of all operations that gives the same results and the same files. Operations at home keep the order in
// which they really happened. An operation of a remote command may take effect at any moment between the submission of
// the command and the report of its end. This is the test for linearizability of Wing and Gong, with Lowe's memo of
// visited states. Every command may run at home, so none may fail and none may leave a NAME.filch-TASK.
//
// filch differs from a local file system in that a remote command reads files as of its start, and its changes arrive at
// its end. Two programs that each write one file and then read the other's may therefore both read old contents. A
// command that appends to a log and reads it back misses the lines that others have appended meanwhile. If there is no
// strict order, Judge tries again: it lets a remote command's operations on unrelated files overtake each other, and
// ignores what the command reads back from its own appends. Operations on one file stay in order, and changes stay inside
// their locks. Such histories are counted separately as [Reordered]. In return, Judge requires that a result which was
// built from an outdated source is older than that source, so that make builds it again.
//
// The home node holds the locks of remote attempts, also of those that it later discards. A program may therefore find a
// lock taken while another command that uses it has a remote attempt.
//
// # The share of remote commands
//
// The test also counts how many commands without a conflict finish remotely at their first attempt. A command is without
// a conflict if no program that ran at the same time used one of its files, unless both only read the file or both only
// appended to it. Scenarios with hard links or full disks do not count. Neither does a command that starts at home after
// another command of its job had a conflict, because filch then keeps the job at home on purpose.
//
// # Inputs that are fetched ahead
//
// The files of scenarios are too small to be fetched before their command starts. A second test therefore edits the next
// input of a peer as soon as that peer has read it, and checks that the command sees the edit.
//
// # Limits
//
// The programs use no directories, symbolic links, ACLs or extended attributes. No node is killed or cut off; package
// testbed/tests/carry tests those cases, and edits that are made while a job with --home runs.
package differential
