// Package node composes a filch node: identity and secret in a data directory, one
// network port, membership of a cluster, and the control API on a Unix socket.
//
// The zero Config is a node on its own: it opens no port and no file, and knows only
// itself. Every further part is there because a field of Config asked for it.
//
// # The life of a node
//
//	New    checks the configuration; nothing has happened yet
//	Run    takes the data directory (one node per directory, by a lock),
//	       reads or makes identity and secret,
//	       counts the start (on disk, synced, before any port opens: what fences old
//	       attempts must never see one number twice),
//	       opens the port, then the control socket
//	Ready  closes: the node listens and answers; joining goes on behind it
//	       joins the members in the join strings, with growing pauses, until one answers;
//	       goes on by itself with members that mDNS finds or that it remembers
//	Drain  announces the departure and ends what Run began, in the opposite order; so does a Leave
//	       of the control API, and the end of Run's context
//
// Being ready does not wait for a cluster: a machine that boots without a network is a
// node all the same, and its socket says that it has not joined.
//
// # The way of a typed call
//
//	Go, outside of a function   puts a live call into the home table (node/home); the argument stays a Go value
//	a core of this node is free runs the function here; nothing is encoded
//	a peer is granted the call  encodes an envelope (time left, parent) and the argument when the grant leaves;
//	                            the peer finds name and version (node/function), decodes within a budget
//	                            (exec/call) and calls the function
//	Go, inside of a function    pushes a child onto the stack's deque; the child is in no table. Wait runs the
//	                            child, or lends the core away while another stack has it
//	peers wait for work         the exporter (childexport.go) takes out the oldest child of a deque, after it has been
//	                            the oldest for half a millisecond, and makes a live call of it
//	functions wait elsewhere    their cores count as free (load.go). Children start before other work, so that
//	                            what a function waits for can always run
//	other jobs want cores       the job of the outermost call is charged for all its descendants (spawning.go), and the
//	                            engine divides its workers between such jobs at each join
//	the caller's context ends   home records "cancelled", holders drop the task, the function's context ends, and
//	                            so do those of its children on every node
//
// Rejected: exporting a child whenever a peer is idle (ships the leaves at the end of every recursion); estimates of a
// child's length by its depth (need a clock for each child); a job for a MapSlice inside of a function (parents would
// start before their children, until the memory is full of parents that wait).
//
// # What a running command prints
//
// It is in one place: at the node that runs the command, which captures it for the outcome. Nothing is sent until a reader asks (outputsapi.go):
//
//	reader   asks the job's home, as for outputs of ended tasks; the request also says how many bytes of which attempt it has had of each running task
//	home     looks up where the tasks run, and asks these nodes the same. Without anything new it looks again after 0.2 to 1 s
//	holder   reads what the capture has behind that (proc.Printed), 64 KiB of a stream at a time
//	outcome  when a task ends, home returns what it keeps of the output, without what the reader has had (home.Outcome.Without)
//
// So no node keeps anything for a reader: one that stalls does not ask, one that is slow is behind, and one whose node was restarted goes on. Another
// attempt has another number, and its output begins anew. A holder of an earlier release refuses, and its outputs appear in the end.
//
// Rejected: holders that send what is printed (work for readers that may not be there, and a queue to bound at home); a stream for each reader (positions at
// the node, lost with it); waking readers for each write (every line of a command would cost its node that).
//
// # Errors of joining
//
// A join string with addresses of another cluster's members is a mistake of the user, and on the first start ends Run
// with an error, leaving nothing behind in the data directory that a second try would trip over. Later the node logs
// the same finding and goes on trying: a node of a running cluster does not end because a machine at an old address now
// belongs to another cluster.
//
// # Locks
//
// Node.mu guards the few fields that Run writes while others read; nothing is called
// while it is held.
package node
