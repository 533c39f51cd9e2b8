// Package datadir manages the data directory of a node: its lock, the node's identity, the cluster's secret, and the
// incarnation, which counts the node's starts.
//
// [Open] locks the directory for this process, and [Dir.Load] reads the node's state or creates it. Each file is
// written under another name, synced and renamed, so a crash leaves either the old contents or the new contents. The
// start is counted on disk before Load returns, and so before the node opens a port: the incarnation fences off old
// attempts of tasks, and must never be used twice.
//
// The journal, the file store and the history have subdirectories of their own, which other packages manage.
//
// This package is internal and is not stable API.
package datadir
