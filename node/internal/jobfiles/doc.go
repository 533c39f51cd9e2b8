// Package jobfiles manages the files of jobs that were submitted with --carry.
//
// It covers three cases:
//
//   - The job's home node has the directory. [Files] opens the directory for other nodes, stores the result files of each
//     command until its outcome is recorded, and then writes them to the directory (folders.go, unplaced.go).
//   - Another machine has sent the job here with --home. This node keeps a snapshot of the directory, and the results,
//     until that machine fetches them (snapshots.go, results.go). If the job has replicas, other members keep the
//     parts of the snapshot (replicas.go).
//   - This machine has sent a job to another node. [RemoteJobs] records the job, fetches its results, and runs the commands
//     that need files which must not leave this machine (send.go, remote.go, remoterecord.go, origin.go).
//
// A node calls [New], [Files.Restore] and [Files.Run]. For each new job it calls [Files.Open] before it submits the job, and
// then [Files.Attach], or [Files.Close] if the submission has failed. Package carry moves the files themselves.
package jobfiles
