// Package runlist remembers the "filch run" processes that have their home at a node, or had it recently, and describes
// them for the control API.
//
// This package is internal and is not stable API.
package runlist
