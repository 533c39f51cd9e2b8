// Package proto holds what the parts of the scheduler share: spans of tasks, the terms of jobs, messages, events and
// effects, and the [Step] that is being computed. Package core exports most of these types under the same names.
package proto
