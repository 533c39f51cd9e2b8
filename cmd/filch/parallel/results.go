package parallel

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Results is where --results saves the output of tasks.
type Results struct {
	Table string // "csv", "tsv" or "json": a record for each task goes into File, and nothing is saved elsewhere
	File  string // of the table; "-" is standard output

	dir           string    // with a directory for each row; or
	nameTemplate  *Template // the name of a row's file, or of its directory if it ends with a slash
	columnNames   []string  // of columns
	gnuCompatible bool
}

// ParseResults reads the argument of --results. exact names directories as GNU parallel does, also where values have the same
// one or none of their own.
func ParseResults(s string, l *Language, exact bool) (*Results, error) {
	if s == "" {
		return nil, errors.New("give the name of a directory")
	}
	if l == nil {
		l = defaultLanguage()
	}
	r := &Results{dir: s, columnNames: l.columnNames, gnuCompatible: exact}
	name, found, err := l.ParseName(s)
	if err != nil {
		return nil, err
	}
	if found {
		r.nameTemplate = name
		return r, nil
	}
	if ext := strings.ToLower(filepath.Ext(s)); ext == ".csv" || ext == ".tsv" || ext == ".json" {
		r.Table, r.File = ext[1:], s
		if strings.TrimSuffix(strings.ToLower(s), ext) == "-" {
			r.File = "-"
		}
	}
	return r, nil
}

// Dir returns the directory below which the results are; "" if rows have names of their own.
func (r *Results) Dir() string {
	if r.nameTemplate != nil || r.Table != "" {
		return ""
	}
	return r.dir
}

// Files returns the files for the output of a row.
func (r *Results) Files(row Row) (stdout, stderr, seq string, err error) {
	dir := ""
	if r.nameTemplate != nil {
		if dir = r.nameTemplate.Line(row); !strings.HasSuffix(dir, "/") {
			return dir, dir + ".err", dir + ".seq", r.checkContained(row)
		}
		err = r.checkContained(row)
	} else {
		dir = filepath.Join(r.dir, r.dirOf(row))
	}
	return filepath.Join(dir, "stdout"), filepath.Join(dir, "stderr"), filepath.Join(dir, "seq"), err
}

// checkContained refuses values that lead out of the directory that the user has named.
func (r *Results) checkContained(row Row) error {
	for _, v := range row.Columns {
		if !filepath.IsLocal(strings.TrimLeft(v, "/")) && slices.Contains(strings.Split(v, "/"), "..") {
			return fmt.Errorf("--results: the input %q would put files outside the results directory: use {/} or {#} in the file names", v)
		}
	}
	return nil
}

// dirOf returns the directory of a row. As in parallel it
// is 1/value of the first source/2/value of the second …, and the same again for each further input of a row
// that has several. Columns with names have these in place of numbers, in the order of the names.
func (r *Results) dirOf(row Row) string {
	if row.Void {
		return ""
	}
	if !r.gnuCompatible && (len(row.Columns) == 0 || row.Blank) {
		return strconv.FormatUint(row.Seq, 10) // no input tells it from others
	}
	sources := max(row.Sources, 1)
	if row.Sources == 0 {
		sources = len(row.Columns)
	}
	if len(row.Columns) == 0 && r.gnuCompatible && (row.Stdin == nil || row.Part) {
		return `1/\0noarg`
	}
	type step struct{ name, value string }
	var steps []step
	for i, v := range row.Columns {
		name := strconv.Itoa(i%sources + 1)
		column := i
		if r.gnuCompatible { // each input of a command has the same names
			column %= sources
		}
		if column < len(r.columnNames) {
			name = r.columnNames[column]
		}
		if !r.gnuCompatible {
			v = ResultsName(v)
		} else {
			v = resultsEscapes.Replace(v)
			v = v[:min(len(v), maxFileNameLength)]
		}
		steps = append(steps, step{resultsEscapes.Replace(name), v})
	}
	if len(r.columnNames) > 0 {
		size := len(steps)
		if r.gnuCompatible {
			size = sources
		}
		for input := range slices.Chunk(steps, size) {
			slices.SortStableFunc(input, func(a, b step) int { return strings.Compare(a.name, b.name) })
		}
	}
	path := ""
	for _, s := range steps {
		path = filepath.Join(path, s.name, s.value)
	}
	return path
}

// Record returns the header and the record of a task in a table. The output of the task is in memory then.
func (r *Results) Record(e Entry, row Row, stdout, stderr string) (header, record string) {
	columns := row.Columns
	if row.Void {
		columns = nil
	}
	if r.Table == "json" {
		if r.gnuCompatible {
			return "", gnuJSONResult(e, columns, stdout, stderr)
		}
		return "", jsonResult(e, columns, stdout, stderr)
	}
	titles := []string{"Seq", "Host", "Starttime", "JobRuntime", "Send", "Receive", "Exitval", "Signal", "Command"}
	fields := strings.SplitN(strings.TrimSuffix(string(e.AppendTo(nil)), "\n"), "\t", len(titles))
	fields[len(fields)-1] = e.Command
	for i := range fields[:len(fields)-1] {
		fields[i] = strings.TrimSpace(fields[i])
	}
	for i, c := range columns {
		title := "V" + strconv.Itoa(i+1)
		if i < len(r.columnNames) {
			title = r.columnNames[i]
		}
		titles, fields = append(titles, title), append(fields, c)
	}
	titles, fields = append(titles, "Stdout", "Stderr"), append(fields, stdout, stderr)
	return r.formatLine(titles), r.formatLine(fields)
}

// formatLine joins fields, in quotes if they have a meaning otherwise.
func (r *Results) formatLine(fields []string) string {
	separator := ","
	if r.Table == "tsv" {
		separator = "\t"
	}
	quoted := make([]string, len(fields))
	for i, f := range fields {
		if quoted[i] = f; strings.ContainsAny(f, " ,\"\n\r\t") {
			quoted[i] = `"` + strings.ReplaceAll(f, `"`, `""`) + `"`
		}
	}
	return strings.Join(quoted, separator) + "\n"
}

func jsonResult(e Entry, columns []string, stdout, stderr string) string {
	line, err := json.Marshal(struct {
		Seq                   uint64
		Host                  string
		Starttime, JobRuntime float64
		Send, Receive         int64
		Exitval, Signal       int
		Command               string
		V                     []string
		Stdout, Stderr        string
	}{
		e.Seq, e.Host, float64(e.Start.UnixMilli()) / 1000, e.Took.Seconds(), e.Sent, e.Received, e.Exit, e.Signal, e.Command, columns, stdout, stderr,
	})
	if err != nil {
		panic(err) // a bug: these types always have a form in JSON
	}
	return string(line) + "\n"
}

// gnuJSONResult is the same with the blanks and escapes of GNU parallel, which scripts may search for.
func gnuJSONResult(e Entry, columns []string, stdout, stderr string) string {
	quoted := func(s string) string {
		var b strings.Builder
		b.WriteByte('"')
		for _, c := range []byte(s) {
			switch {
			case c == '"' || c == '\\':
				b.WriteByte('\\')
				b.WriteByte(c)
			case c < ' ':
				fmt.Fprintf(&b, `\u%04x`, c)
			default:
				b.WriteByte(c)
			}
		}
		return b.String() + `"`
	}
	values := make([]string, len(columns))
	for i, c := range columns {
		values[i] = quoted(c)
	}
	return fmt.Sprintf(`{ "Seq": %d, "Host": %s, "Starttime": %.3f, "JobRuntime": %.3f, "Send": %d, "Receive": %d, "Exitval": %d, "Signal": %d, "Command": %s, "V": [ %s ], "Stdout": %s, "Stderr": %s }`+"\n",
		e.Seq, quoted(e.Host), float64(e.Start.UnixMilli())/1000, e.Took.Seconds(), e.Sent, e.Received, e.Exit, e.Signal, quoted(e.Command), strings.Join(values, ","), quoted(stdout), quoted(stderr))
}

const (
	// maxFileNameLength is the longest file name that file systems allow, in bytes.
	maxFileNameLength = 255
	// hashedNamePrefixLength is how much of a longer name stays, before the hash that makes it unique.
	hashedNamePrefixLength = 200
)

// ResultsName returns the name of the directory for a value. As in parallel a slash becomes \_, a backslash is
// doubled, a tab is \t. Some values parallel leaves unchanged, and then writes elsewhere or not at all. They
// get names of their own here: \e is the empty value, \. and \.. are the two names that every directory
// contains, and a name too long for the file system ends in a hash.
func ResultsName(v string) string {
	switch v {
	case "":
		return `\e`
	case ".", "..":
		return `\` + v
	}
	name := resultsEscapes.Replace(v)
	if len(name) > maxFileNameLength {
		sum := sha256.Sum256([]byte(v))
		name = name[:hashedNamePrefixLength] + `\h` + hex.EncodeToString(sum[:16])
	}
	return name
}

var resultsEscapes = strings.NewReplacer("/", `\_`, `\`, `\\`, "\t", `\t`, "\x00", `\0`)
