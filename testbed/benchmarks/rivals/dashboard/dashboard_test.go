//lint:file-ignore SA1019 the dashboard has the first schema, which Grafana 11 needs and later releases import

package dashboard

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

func read(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../../cmd/filch/compose/metrics/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	grafana := cog.NewRuntime()
	grafana.RegisterPanelcfgVariant(stat.VariantConfig())
	grafana.RegisterPanelcfgVariant(timeseries.VariantConfig())
	grafana.RegisterDataqueryVariant(prometheus.VariantConfig())
	return string(text)
}

var variableInText = regexp.MustCompile(`\$\{?(\w+)`)

// check returns what Grafana would refuse in a dashboard, or draw wrongly.
func check(text string) error {
	var board dashboard.Dashboard
	if err := cmp.Or(unlessEmpty(new(dashboard.Dashboard).UnmarshalJSONStrict([]byte(text))), json.Unmarshal([]byte(text), &board)); err != nil {
		return err
	}
	faults := []error{board.Validate()}
	variables := []string{"__range", "__rate_interval", "__all"}
	for _, v := range board.Templating.List {
		variables = append(variables, v.Name)
	}
	for _, m := range variableInText.FindAllStringSubmatch(text, -1) {
		if !slices.Contains(variables, m[1]) {
			faults = append(faults, fmt.Errorf("there is no variable %s", m[1]))
		}
	}
	var taken []image.Rectangle
	for _, one := range board.Panels {
		p := one.Panel
		if p == nil {
			p = &dashboard.Panel{Title: one.RowPanel.Title, GridPos: one.RowPanel.GridPos}
		} else if err := checkPanel(p); err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", *p.Title, err))
		}
		const columns = 24
		at := image.Rect(int(p.GridPos.X), int(p.GridPos.Y), int(p.GridPos.X+p.GridPos.W), int(p.GridPos.Y+p.GridPos.H))
		if at.Max.X > columns || slices.ContainsFunc(taken, at.Overlaps) {
			faults = append(faults, fmt.Errorf("%s: there is no room at %v", *p.Title, at))
		}
		taken = append(taken, at)
	}
	return errors.Join(faults...)
}

// unlessEmpty returns nil for an empty list of errors, which is how the library's strict readers report success.
func unlessEmpty(err error) error {
	if list, ok := errors.AsType[cog.BuildErrors](err); ok && len(list) == 0 {
		return nil
	}
	return err
}

func checkPanel(p *dashboard.Panel) error {
	if _, known := cog.ConfigForPanelcfgVariant(p.Type); !known {
		return fmt.Errorf("there is no type %q", p.Type)
	}
	if len(p.Targets) == 0 || *p.Datasource.Uid != "${datasource}" {
		return errors.New("it does not ask the user's data source")
	}
	custom, err := json.Marshal(p.FieldConfig.Defaults.Custom)
	if err == nil && p.Type == "timeseries" {
		err = unlessEmpty(new(timeseries.FieldConfig).UnmarshalJSONStrict(custom))
	}
	return err
}

// TestGrafanaTakesTheDashboard: each field is in Grafana's schema, each variable is defined, and no panel covers another.
func TestGrafanaTakesTheDashboard(t *testing.T) {
	if err := check(read(t)); err != nil {
		t.Error(err)
	}
}

func TestFaultsOfADashboardAreFound(t *testing.T) {
	text := read(t)
	for _, c := range []struct{ old, new, says string }{
		{`"graphTooltip"`, `"graphTip"`, "graphTip"},
		{`"legendFormat"`, `"legend"`, "legend"},
		{`"colorMode"`, `"colourMode"`, "colourMode"},
		{`"fillOpacity"`, `"fill"`, "fill"},
		{`"type": "timeseries"`, `"type": "graph"`, `no type "graph"`},
		{`$instance`, `$node`, "no variable node"},
		{`"x": 4,`, `"x": 3,`, "no room"},
		{`"h": 4}, "datasource": {"type": "prometheus", "uid": "${datasource}"`, `"h": 4}, "datasource": {"type": "prometheus", "uid": "testbed"`, "user's data source"},
	} {
		if err := check(strings.Replace(text, c.old, c.new, 1)); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("with %s: %v", c.new, err)
		}
	}
}
