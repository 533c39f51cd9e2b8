// Package transfer connects a node's files to the other members.
//
// It serves two protocols. One gives commands on other nodes access to the directory of a job or run (folders.go, and package
// carry). The other exchanges the contents of files by hash, and prefers the nearest member that has them (pieces.go, and
// package pieces). The speed of each transfer is reported to the scheduler (speed.go).
package transfer
