// Package dashboard checks filch's dashboard for Grafana against Grafana's own schema. It has only tests, and stands in this module so that programs that
// import filch do not depend on Grafana's library. Package compose checks the metrics and labels that the queries use.
package dashboard
