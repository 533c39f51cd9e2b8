// Package datadir manages the data directory of a node: its lock, the node's identity, the cluster's secret, and the
// incarnation, which counts the node's starts.
//
// [Open] locks the directory for this process, and [Dir.Load] reads the node's state or creates it. Each file is
// written under another name, synced and renamed, so a crash leaves either the old contents or the new contents. The
// start is counted on disk before Load returns, and so before the node opens a port: the incarnation fences off old
// attempts of tasks, and must never be used twice.
//
// # Entries
//
// The directory has mode 0700. Other packages manage most of its entries:
//
//	identity, secret, rotations  the node's key, the cluster's secrets, and the list of trusted nodes
//	task-key                     the key that signs tasks for other nodes
//	control-token                the token of the control API on TCP
//	incarnation, starts          two copies of the count of starts
//	last-start                   reveals that the count was restored from a backup
//	lock, cordoned               the process ID of the running node; exists while the node is cordoned
//	name                         the node's name, if its host name was taken
//	machine                      the machine to which a user's default directory belongs
//	run-as                       whether the node has inherited --run-as-submitter
//	peers, join-peers            the known members; those of the join string, until the node has met one
//	roster                       the members that accept commands, including those that are away
//	tunnels                      the members that are reached through ssh
//	restart, log                 the settings for restarting a node that "filch add" started; its log
//	journal, accepted            submitted jobs with up to 64 KiB of each output; a list that reveals lost records
//	outputs, warnings            the whole output of submitted jobs, and their warnings
//	copies, parts                replicas of jobs with --copies, and their files
//	left, sent                   the jobs that were sent to other nodes; left has their commands and environment
//	snapshots, installed         the files and results of --carry --home jobs; the programs of their machines
//	checksums, deleted           the checksums and expected results of snapshots; a count of deleted results
//	results, result-links        the result files of submitted --carry jobs, until they are in the project
//	rejected                     the files of rejected results, for 7 days
//	attempts, set-aside          the files of commands with --node-dir, on their node and on their home node
//	home                         the home directory of commands with --each
//	started, permits             which commands with --each have started on this node, and on other nodes
//	queues                       the values in the queues of a Go program
//	store                        the file cache
//	history                      history and usage, in at most 12 MiB; a crash loses up to 30 seconds
//	speeds, peaks                measured speeds, and memory use for --mem auto
//
// This package is internal and is not stable API.
package datadir
