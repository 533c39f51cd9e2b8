// Package peerapi carries the control API between members, with one HTTP connection per stream.
//
// A request is aborted as soon as the member is known to have left or failed. The error then explains this in words
// that a user can act on.
//
// This package is internal and is not stable API.
package peerapi
