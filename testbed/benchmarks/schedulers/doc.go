// Package schedulers compares filch with Ray, Dask and HyperQueue (make rivals). Its only Go code runs the test of its
// tables. testbed/benchmarks/README.md describes the method.
//
//   - prepare installs the pinned rivals, and removes the requests that Ray would send to other hosts.
//   - lab starts one tool in network namespaces that have no route out. Never start Ray in another way.
//   - work.py has the measured programs. It reaches the tools through clients.py, and measures with meter.py.
//   - compare.py lets the tools take turns, and table.py formats their figures.
package schedulers
