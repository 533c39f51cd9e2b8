// Package render turns the answers of a node into text for people: cells, tables that fit a terminal, and one-line
// descriptions. It never talks to a node.
//
// table.go, cells.go and text.go hold the building blocks, which package top also uses for its own layout. The other
// files each draw one subject, such as jobs, nodes or failures. Text that a user or another node has chosen must pass
// through [Sanitize] or [TextCell] before it is printed.
//
// This package is internal to the filch command and is not stable API.
package render
