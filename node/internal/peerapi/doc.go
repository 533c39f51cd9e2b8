// Package peerapi carries the control API between members, with one HTTP connection per stream.
//
// A request ends as soon as the member is known to have left or failed, and the error then says so in words that a user can
// act on.
package peerapi
