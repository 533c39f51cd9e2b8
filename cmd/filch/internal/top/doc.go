// Package top implements "filch top", the live view of a cluster in a terminal.
//
// Pollers query the local node in the background (top.go, screen.go), and a Bubble Tea model receives their results and
// the user's keys (model.go). Drawing (panels.go, details.go, layout.go) depends only on the model, so most tests need
// neither a terminal nor a node.
//
// This package is internal to the filch command and is not stable API.
package top
