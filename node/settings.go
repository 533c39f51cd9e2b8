package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/BurntSushi/toml"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/internal/datadir"
)

// Settings are the settings of a node by their names ("listen", "data-dir"), from one or
// several sources, each with where it was said, so that what is wrong can be
// told with its place. The zero Settings say nothing. Not for concurrent use.
type Settings struct{ values map[string]settingValue }

// settingValue is what one source said of one setting.
type settingValue struct {
	values []string
	origin string // "--listen", "FILCH_LISTEN", "/etc/filch.toml: listen"
}

// A setting is one of what the command line, the environment and the file can say. All
// share one name: listen is --listen, FILCH_LISTEN and a key of the file.
type setting struct {
	name       string
	repeatable bool // several values are allowed
	// isSeparator cuts the value of an environment variable into several; nil: it is one.
	isSeparator func(rune) bool
	set         func(*Config, []string) error
}

func isCommaOrSpace(r rune) bool { return r == ',' || r == ' ' || r == '\t' || r == '\n' }

// settings is the one table of all settings. It is a function so that nothing is made
// when a program that has no node starts.
func settings() []setting {
	text := func(to func(*Config) *string) func(*Config, []string) error {
		return func(c *Config, v []string) error { *to(c) = v[0]; return nil }
	}
	return []setting{
		{name: "name", set: text(func(c *Config) *string { return &c.Name })},
		{name: "data-dir", set: text(func(c *Config) *string { return &c.DataDir })},
		{name: "socket", set: text(func(c *Config) *string { return &c.Socket })},
		{name: "control-listen", set: text(func(c *Config) *string { return &c.ControlListen })},
		{name: "control-token", set: text(func(c *Config) *string { return &c.ControlToken })},
		{name: "join", repeatable: true, isSeparator: isCommaOrSpace, set: func(c *Config, v []string) error { c.Join = v; return nil }},
		{name: "join-file", set: func(c *Config, v []string) error {
			return errors.New("only the filch program supports this setting; a Go program that embeds a node must use \"join\" instead")
		}},
		{name: "listen", repeatable: true, isSeparator: isCommaOrSpace, set: setListen},
		{name: "label", repeatable: true, isSeparator: func(r rune) bool { return r == ',' }, set: setLabels},
		{name: "accept", repeatable: true, isSeparator: isCommaOrSpace, set: func(c *Config, v []string) error { c.Accept = v; return nil }},
		{name: "group", repeatable: true, isSeparator: isCommaOrSpace, set: func(c *Config, v []string) error { c.Groups = v; return c.parseGroups() }},
		{name: "run-as", set: text(func(c *Config) *string { return &c.RunAs })},
		{name: "workers", set: func(c *Config, v []string) (err error) {
			if c.Workers, err = strconv.Atoi(v[0]); err != nil || c.Workers < 0 {
				return fmt.Errorf("%q is not a number of workers; 0 means all usable cores", clip(v[0]))
			}
			return nil
		}},
		{name: "has", repeatable: true, isSeparator: func(r rune) bool { return r != ',' && isCommaOrSpace(r) }, set: func(c *Config, v []string) error { c.Has = v; return c.parseHas() }},
		{name: "peers-nice", set: func(c *Config, v []string) (err error) {
			if c.PeersNice, err = strconv.Atoi(v[0]); err != nil || c.PeersNice < fair.NiceMin || c.PeersNice > fair.NiceMax {
				return fmt.Errorf("%q is not a nice value from %d to %d", clip(v[0]), fair.NiceMin, fair.NiceMax)
			}
			return nil
		}},
		{name: "share", repeatable: true, isSeparator: func(r rune) bool { return r == ';' || r == ' ' }, set: func(c *Config, v []string) error {
			c.Shares = v
			return c.parseShares()
		}},
		{name: "drain-timeout", set: func(c *Config, v []string) (err error) {
			if c.DrainTimeout, err = time.ParseDuration(v[0]); err != nil || c.DrainTimeout < 0 {
				return fmt.Errorf("%q is not a duration such as 10s", clip(v[0]))
			}
			return nil
		}},
		{name: "remember", set: func(c *Config, v []string) (err error) {
			if c.Remember, err = parseDays(v[0]); err != nil || c.Remember <= 0 {
				return fmt.Errorf("%q is not a duration such as 7d or 12h", clip(v[0]))
			}
			return nil
		}},
		{name: "snapshots", set: func(c *Config, v []string) (err error) {
			if c.Snapshots, err = task.ParseBytes(v[0]); err != nil || c.Snapshots <= 0 {
				return fmt.Errorf("%q is not a size like 50G", clip(v[0]))
			}
			return nil
		}},
		{name: "carry", set: func(_ *Config, v []string) error { // for runs: nodes check it only
			_, err := parseBool(v[0])
			return err
		}},
		{name: "solo", set: func(c *Config, v []string) error {
			solo, err := parseBool(v[0])
			if solo {
				c.Listen, c.MDNS = nil, false
			}
			return err
		}},
		{name: "no-mdns", set: func(c *Config, v []string) error {
			no, err := parseBool(v[0])
			c.MDNS = c.MDNS && !no
			return err
		}},
	}
}

// parseDays is time.ParseDuration with days before the rest, as in 7d or 1d12h.
func parseDays(s string) (time.Duration, error) {
	days, rest, ok := strings.Cut(s, "d")
	if !ok {
		return time.ParseDuration(s)
	}
	const most = 100 * 365
	n, err := strconv.ParseUint(days, 10, 32)
	if err != nil || n > most {
		return 0, fmt.Errorf("%q is not a number of days up to %d", days, most)
	}
	d := time.Duration(n) * 24 * time.Hour
	if rest == "" {
		return d, nil
	}
	more, err := time.ParseDuration(rest)
	return d + more, err
}

func setListen(c *Config, v []string) error {
	for _, l := range v {
		if err := CheckListen(l); err != nil {
			return err
		}
	}
	c.Listen = v
	return nil
}

func setLabels(c *Config, v []string) error {
	c.Labels = make(map[string]string, len(v))
	for _, l := range v {
		key, value, ok := strings.Cut(strings.TrimSpace(l), "=")
		if !ok {
			return fmt.Errorf("%q is not KEY=VALUE, like rack=r1", clip(l))
		}
		if err := task.CheckLabel(strings.TrimPrefix(key, "!"), value); err != nil {
			return err
		}
		if _, twice := c.Labels[key]; twice {
			return fmt.Errorf("the label %s is given twice", key)
		}
		c.Labels[key] = value
	}
	return nil
}

func parseBool(s string) (bool, error) {
	b, err := strconv.ParseBool(s)
	if err != nil {
		return false, fmt.Errorf("%q is not true or false", clip(s))
	}
	return b, nil
}

// findSetting returns the setting of that name.
func findSetting(name string) (setting, bool) {
	all := settings()
	i := slices.IndexFunc(all, func(s setting) bool { return s.name == name })
	if i < 0 {
		return setting{}, false
	}
	return all[i], true
}

// Say records what a source says of a setting, in place of what was said before. It
// panics if there is no such setting.
func (s *Settings) Say(name, where string, values ...string) {
	if _, ok := findSetting(name); !ok {
		panic("node: there is no setting " + name)
	}
	if s.values == nil {
		s.values = make(map[string]settingValue)
	}
	s.values[name] = settingValue{values, where}
}

// Said returns what is said of a setting, and where; ok is false if nothing is.
func (s *Settings) Said(name string) (values []string, where string, ok bool) {
	v, ok := s.values[name]
	return v.values, v.origin, ok
}

// Over lays what s says over what under says.
func (s Settings) Over(under Settings) Settings {
	all := maps.Clone(under.values)
	if all == nil {
		all = make(map[string]settingValue)
	}
	maps.Copy(all, s.values)
	return Settings{all}
}

// EnvironmentSettings reads the FILCH_ variables: FILCH_DATA_DIR is the setting data-dir.
// A variable that is empty says nothing. lookup is os.LookupEnv or a stand-in.
func EnvironmentSettings(lookup func(string) (string, bool)) Settings {
	var s Settings
	for _, to := range settings() {
		variable := "FILCH_" + strings.ToUpper(strings.ReplaceAll(to.name, "-", "_"))
		v, _ := lookup(variable)
		if strings.TrimSpace(v) == "" {
			continue
		}
		values := []string{strings.TrimSpace(v)}
		if to.isSeparator != nil {
			values = strings.FieldsFunc(v, to.isSeparator)
		}
		s.Say(to.name, variable, values...)
	}
	return s
}

// maxSettingsFile bounds a configuration file, in bytes.
const maxSettingsFile = 1 << 20

// settingsFormat is what a configuration file may say to be: format = 1. A setting more is no other format.
const settingsFormat = 1

// FileSettings reads a configuration file: TOML with the settings' names as keys, and
// "labels" as a table beside "label". An unknown key is an error.
func FileSettings(path string) (Settings, error) {
	text, err := datadir.ReadFile(path, maxSettingsFile)
	if err != nil {
		return Settings{}, err
	}
	var doc map[string]any
	if err := toml.Unmarshal(text, &doc); err != nil {
		var at toml.ParseError
		if errors.As(err, &at) {
			return Settings{}, fmt.Errorf("%s:%d: %s", path, at.Position.Line, at.Message)
		}
		return Settings{}, fmt.Errorf("%s: %w", path, err)
	}
	if format, said := doc["format"]; said && format != int64(settingsFormat) {
		return Settings{}, fmt.Errorf("%s: the file has format %v, but this version of filch reads only format %d: upgrade filch on this machine", path, format, settingsFormat)
	}
	delete(doc, "format")
	var s Settings
	for _, key := range slices.Sorted(maps.Keys(doc)) {
		if err := s.setFromFile(path, key, doc[key]); err != nil {
			return Settings{}, err
		}
	}
	return s, nil
}

func (s *Settings) setFromFile(path, key string, v any) error {
	where := path + ": " + key
	if key == "labels" {
		if _, _, both := s.Said("label"); both {
			return fmt.Errorf(`%s: "label" is also set; use either "label" or "labels", not both`, where)
		}
		table, ok := v.(map[string]any)
		if !ok {
			return fmt.Errorf("%s: expected a table, such as labels = { rack = \"r1\" }", where)
		}
		var pairs []string
		for _, k := range slices.Sorted(maps.Keys(table)) {
			value, ok := scalar(table[k])
			if !ok {
				return fmt.Errorf("%s.%s: expected a string", where, k)
			}
			pairs = append(pairs, k+"="+value)
		}
		s.Say("label", where, pairs...)
		return nil
	}
	to, ok := findSetting(key)
	if !ok || key == "join-file" && v == nil {
		return fmt.Errorf("%s: unknown setting; the settings are %s", where, strings.Join(settingNames(), ", "))
	}
	if one, ok := scalar(v); ok {
		s.Say(key, where, one)
		return nil
	}
	list, ok := v.([]any)
	if !ok || !to.repeatable {
		return fmt.Errorf("%s: expected a single value", where)
	}
	values := make([]string, len(list))
	for i, v := range list {
		if values[i], ok = scalar(v); !ok {
			return fmt.Errorf("%s: item %d must be a string, number or boolean", where, i+1)
		}
	}
	s.Say(key, where, values...)
	return nil
}

// scalar returns a plain value of TOML as text.
func scalar(v any) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case int64:
		return strconv.FormatInt(v, 10), true
	case bool:
		return strconv.FormatBool(v), true
	}
	return "", false
}

func settingNames() (all []string) {
	for _, s := range settings() {
		all = append(all, s.name)
	}
	return append(all, "labels")
}

// Apply sets in c what s contains, in the order of the table, so that solo comes after listen. An error names the place
// of the wrong setting. Apply skips join-file: the caller reads that file before and sets join instead.
func (s Settings) Apply(c *Config) error {
	if on, where, _ := s.Said("solo"); len(on) == 1 && on[0] == "true" {
		for _, other := range []string{"join", "join-file", "listen"} {
			if values, and, ok := s.Said(other); ok && len(values) > 0 {
				return fmt.Errorf("%s and %s cannot be combined: a standalone node does not join a cluster or listen for other nodes", where, and)
			}
		}
	}
	for _, to := range settings() {
		v, ok := s.values[to.name]
		if !ok || to.name == "join-file" {
			continue
		}
		if len(v.values) == 0 && !to.repeatable {
			continue
		}
		if err := to.set(c, v.values); err != nil {
			return fmt.Errorf("%s: %w", v.origin, err)
		}
	}
	return nil
}
