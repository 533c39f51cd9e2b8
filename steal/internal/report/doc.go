// Package report holds the event logs, counters and histograms behind metrics and filch explain.
package report
