// Package crews executes the commands of a node. It gives each job a crew, which is a runner with its own supervisor
// process, and reuses idle crews for later jobs.
//
// This package is internal and is not stable API.
package crews
