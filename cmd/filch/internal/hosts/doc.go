// Package hosts implements the commands that change which machines belong to a cluster. "filch add", "filch upgrade"
// and "filch remove" work over ssh. "filch admit" and "filch up --ask" let two users agree on a new member. "filch
// secret" and "filch expel" replace the cluster's secret.
//
// This package does the input and output. The decisions are in the pure packages cmd/filch/machines and
// cmd/filch/admission.
//
// This package is internal to the filch command and is not stable API.
package hosts
