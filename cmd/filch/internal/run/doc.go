// Package run implements the commands that start work: "filch run", "filch exec" and "filch submit", together with
// "filch decide" and "filch fetch", which share their flags and their files.
//
// This package is internal to the filch command and is not stable API.
package run
