// Package crews executes the commands of a node. It gives each job a supervisor process of its own, and reuses idle
// supervisors for later jobs.
package crews
