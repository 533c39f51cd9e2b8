package experiment

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// A column is one figure of a trial.
type column struct {
	name, format string
	of           func(result) float64
}

// columnsFor returns the figures that the results have. The efficiency is the time on one node, divided by the time and
// by the number of nodes.
func columnsFor(results []result) []column {
	all := []column{{"seconds", "%.1f", func(r result) float64 { return r.Seconds }}}
	if i := slices.IndexFunc(results, func(r result) bool { return r.Setup == setupSingle }); i >= 0 {
		all = append(all, column{"efficiency_percent", "%.0f", func(r result) float64 { return 100 * results[i].Seconds / r.Seconds / float64(r.Nodes) }})
	}
	if results[0].LatencyMS > 0 {
		all = append(all, column{"mean_latency_ms", "%.0f", func(r result) float64 { return r.LatencyMS }})
	}
	return append(all,
		column{"steals_in_rack", "%.0f", func(r result) float64 { return float64(r.Steals[0]) }},
		column{"steals_across_racks", "%.0f", func(r result) float64 { return float64(r.Steals[1]) }},
		column{"steals_across_zones", "%.0f", func(r result) float64 { return float64(r.Steals[2]) }},
		column{"mb_across_racks", "%.1f", func(r result) float64 { return float64(r.RackBytes) / 1e6 }},
		column{"mb_across_zones", "%.1f", func(r result) float64 { return float64(r.ZoneBytes) / 1e6 }},
	)
}

// formatTable returns a table with a column for each setup, which has the median and the range of each figure.
func formatTable(results []result) string {
	var text strings.Builder
	fmt.Fprintf(&text, "Links: %v between racks, %v between zones.\n\n", results[0].RackLink, results[0].ZoneLink)
	table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	setups := slices.DeleteFunc(Setups(), func(setup string) bool {
		return !slices.ContainsFunc(results, func(r result) bool { return r.Setup == setup })
	})
	fmt.Fprintf(table, "median (range)\t%s\n", strings.Join(setups, "\t"))
	for _, c := range columnsFor(results) {
		fmt.Fprint(table, strings.NewReplacer("_", " ", "mb", "MB", "percent", "%").Replace(c.name))
		for _, setup := range setups {
			var values []float64
			for _, r := range results {
				if r.Setup == setup {
					values = append(values, c.of(r))
				}
			}
			fmt.Fprint(table, "\t", formatSpread(c.format, values))
		}
		fmt.Fprintln(table)
	}
	table.Flush()
	return text.String()
}

// formatSpread formats the median of values, and their range if they differ.
func formatSpread(format string, values []float64) string {
	slices.Sort(values)
	last := len(values) - 1
	median := fmt.Sprintf(format, (values[last/2]+values[(last+1)/2])/2)
	least, most := fmt.Sprintf(format, values[0]), fmt.Sprintf(format, values[last])
	if least == most {
		return median
	}
	return fmt.Sprintf("%s (%s-%s)", median, least, most)
}

// formatCSV returns a header, and a row for each trial.
func formatCSV(results []result) []byte {
	rows := [][]string{{"setup", "round", "nodes", "rack_link", "zone_link", "tasks", "wrong_outcomes"}}
	for _, r := range results {
		rows = append(rows, []string{r.Setup, fmt.Sprint(r.Round), fmt.Sprint(r.Nodes), r.RackLink.String(), r.ZoneLink.String(), fmt.Sprint(r.Tasks), fmt.Sprint(r.Wrong)})
	}
	for _, c := range columnsFor(results) {
		rows[0] = append(rows[0], c.name)
		for i, r := range results {
			rows[i+1] = append(rows[i+1], fmt.Sprint(c.of(r)))
		}
	}
	var text bytes.Buffer
	_ = csv.NewWriter(&text).WriteAll(rows) // writing to memory cannot fail
	return text.Bytes()
}

// judgeOutcomes returns an error unless every task of every trial had exactly one outcome. Otherwise it says so on out.
func judgeOutcomes(results []result, out io.Writer) error {
	tasks := 0
	for _, r := range results {
		if r.Wrong > 0 {
			return fmt.Errorf("round %d, setup %s: %d of %d tasks had no outcome, several outcomes or a wrong one", r.Round, r.Setup, r.Wrong, r.Tasks)
		}
		tasks += r.Tasks
	}
	verdict := fmt.Sprintf("Each of the %d tasks had exactly one outcome.", tasks)
	if tasks == 0 {
		verdict = "No outcomes were checked, because the first node lists no task."
	}
	_, err := fmt.Fprintln(out, verdict)
	return err
}
